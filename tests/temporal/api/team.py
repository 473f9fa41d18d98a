"""A team's installation: real Temporal, API, workflows and audit, with scripted steps."""

import uuid

import pytest
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from activities.engine.audit_log import AuditActivities
from replace_etcd.models.steps import PreflightResult
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.runtime.logs import StepLogs
from replace_etcd.settings import Settings
from replace_etcd.temporal.described_runs import TemporalRuns
from replace_etcd.temporal.names import waits_of
from tests.support.clients.site import awaiting_approval
from tests.support.clients.terminal import until_polled
from workflows.engine.delivery import DeliverAudit
from workflows.recover_etcd import RecoverEtcd
from workflows.replace_etcd_replica import ReplaceEtcdReplica
from workflows.replace_failed_replicas import ReplaceFailedReplicas


class Team:
    def __init__(self, client, api, script):
        self.client, self.api, self.script = client, api, script

    async def start(self, user_cluster):
        path = await awaiting_approval(self.api, user_cluster)
        return self.client.get_workflow_handle(f"replace-etcd.{user_cluster}", run_id=path.rpartition("/")[2])

    async def start_in_temporal(self, workflow, *arguments):
        name = f"replace-etcd.{uuid.uuid4().hex}"
        started = await self.client.start_workflow(
            workflow, args=arguments, id=name, task_queue=self.script.queue
        )
        return self.client.get_workflow_handle(name, run_id=started.first_execution_run_id)

    async def approve_with_token(self, run, **body):
        answer = await self.api.post(f"/v1/replacements/{run.run_id}/approve", body, "bob")
        assert answer.status_code == 200, answer.text

    async def details(self, run_id):
        return await self.api.services.audit.ask(lambda store: store.show(run_id))

    async def approval(self, run):
        await run.result()
        view = (await self.details(run.run_id)).replacement
        return view.approved_by, view.approval_channel, view.approval_verified

    def accepts_only_verified(self, step="preflight", **policy):
        plan = self.script.answers[step].plan.model_copy(update={"needs_verified_approval": True, **policy})
        self.script.answers[step] = PreflightResult(plan=plan)


@pytest.fixture
async def team(client, api, script):
    tools = Toolbox(None, Settings(), TemporalIdentity("", ""), TemporalRuns(client, ""), api.services.audit)
    audit = AuditActivities(tools)
    activities = [script.play, audit.append_audit_events, audit.check_approval]
    async with (
        Worker(
            client,
            task_queue=script.queue,
            workflows=[ReplaceEtcdReplica, ReplaceFailedReplicas, RecoverEtcd, DeliverAudit],
            activities=activities,
            workflow_runner=UnsandboxedWorkflowRunner(),
            interceptors=[StepLogs()],
        ),
        Worker(client, task_queue=waits_of(script.queue), activities=activities),
    ):
        await until_polled(client, script.queue, with_waits=True)
        yield Team(client, api, script)

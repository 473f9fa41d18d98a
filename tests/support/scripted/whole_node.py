"""Scripts failed replicas in several user clusters, and runs a worker that replaces them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from activities.fleet import ReplacementRunActivities
from replace_etcd.models.failed_replicas import RunningReplacements
from replace_etcd.models.survey import Health, Replacement, SurveyedEtcd, SurveyedMember, SurveyResult
from replace_etcd.temporal.names import waits_of
from tests.support.scripted.script import Script
from workflows.engine.delivery import DeliverAudit
from workflows.inspections import SurveyEtcd
from workflows.replace_etcd_replica import ReplaceEtcdReplica
from workflows.replace_failed_replicas import ReplaceFailedReplicas


def etcd(name: str, replacement: Replacement = Replacement.POSSIBLE, why: str = "") -> SurveyedEtcd:
    """The etcd of a user cluster whose `kube-etcd-1` has failed on `node-2`."""
    failed = SurveyedMember(pod="kube-etcd-1", health=Health.FAILED, node="node-2")
    return SurveyedEtcd(namespace=name, name="kube-etcd", members=[failed], replacement=replacement, why=why)


def has_failed(script: Script, *names: str) -> None:
    """Script the survey to find these etcd clusters, and no running replacement."""
    script.answers["survey_etcd"] = SurveyResult(etcds=[etcd(name) for name in names], seen=9)
    script.answers["find_running_replacements"] = RunningReplacements()


@asynccontextmanager
async def replacing(client: Client, script: Script, queue: str) -> AsyncIterator[None]:
    """Run a worker with scripted steps; only the activities that ask Temporal about other runs are real."""
    runs = ReplacementRunActivities(client)
    async with (
        Worker(
            client,
            task_queue=queue,
            workflows=[ReplaceFailedReplicas, ReplaceEtcdReplica, DeliverAudit, SurveyEtcd],
            activities=[script.play],
            workflow_runner=UnsandboxedWorkflowRunner(),
        ),
        Worker(
            client,
            task_queue=waits_of(queue),
            activities=[script.play, runs.wait_for_replacement],
        ),
    ):
        yield

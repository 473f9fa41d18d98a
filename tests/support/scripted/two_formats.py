"""Scripted workers of different formats on a real Temporal server. The histories and the audit are real."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import patch

from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from activities.engine import runs
from activities.engine.audit_log import AuditActivities
from activities.fleet import ReplacementRunActivities
from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.models import changed
from replace_etcd.models.phase import IRREVERSIBLE, Phase, further
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.steps import PreflightResult, RemovalSettled
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.models.workflow_format import FORMAT
from replace_etcd.settings import Settings
from replace_etcd.temporal.described_runs import TemporalRuns
from replace_etcd.temporal.names import waits_of
from replace_etcd.temporal.other_formats import IDENTITY_SUFFIX, OtherFormats
from tests.support.doubles.records import record
from tests.support.scripted.script import Script
from tests.support.scripted.scripted_recovery import script_recovery
from tests.support.scripted_worker import ScriptedWorker
from tests.support.waiting import until
from worker import WORKFLOWS
from workflows.engine import format

OLDER, NEWER = FORMAT - 1, FORMAT + 1


class ScriptWithRecords(Script):
    """Keeps a record for each namespace as the steps do, and plans for the namespace of the request."""

    def __init__(self):
        super().__init__()
        self.records = {}
        script_recovery(self)

    async def read_record(self, _tools, namespace, _name):
        return self.records.get(namespace)

    async def answer(self, name):
        input, found = self.inputs[name], await super().answer(name)
        if name == "preflight" and found.plan.target:
            target = changed(found.plan.target, user_cluster=input["user_cluster"])
            return PreflightResult(plan=changed(found.plan, target=target))
        if name == "settle_removal":
            furthest = self.records[input["pins"]["user_cluster"]].furthest
            return RemovalSettled(may_be_sent=furthest in IRREVERSIBLE)
        if "fence" in input:
            self._write_record(name, input)
        return found

    def _write_record(self, name, input):
        fence = input["fence"]
        target = ReplacementTarget.model_validate(input["pins"]) if "pins" in input else None
        recovery = None if target else RecoveryTarget.model_validate(input["target"])
        namespace = (target or recovery).user_cluster
        earlier = self.records[namespace].furthest if namespace in self.records else Phase.PREFLIGHT
        written = record(
            further(earlier, Phase.REMOVING if name == "remove_member" else Phase(fence["phase"]))
        )
        own = {field: fence[field] for field in ("workflow_id", "first_run_id")}
        own |= {"target": target, "recovery": recovery, "until": written.updated_at}
        self.records[namespace] = written.model_copy(update=own | {"phase": Phase(fence["phase"])})
        if name in ("delete_replacement_record", "delete_recovery_record"):
            del self.records[namespace]


class TwoFormats(ScriptedWorker):
    """Runs one worker at a time, of any format."""

    def __init__(self, client: Client, audit: AuditKeeper) -> None:
        super().__init__(client, ScriptWithRecords())
        self.audit = audit
        self.other_formats = OtherFormats(client, self.queue)
        self.runs = TemporalRuns(client, "temporal")

    @asynccontextmanager
    async def worker(self, number: int = FORMAT, **settings) -> AsyncIterator[None]:
        tools = SimpleNamespace(audit=self.audit, runs=self.runs, settings=Settings(**settings))
        of_runs, of_audit = runs.RunActivities(tools), AuditActivities(tools)
        common = {
            "activities": [
                self.script.play,
                *(of_runs.examine_reset, of_runs.request_cancellation),
                *(of_audit.append_audit_events, of_audit.check_approval),
                ReplacementRunActivities(self.client).wait_for_replacement,
            ],
            "identity": "scripted" + (IDENTITY_SUFFIX if number == FORMAT else ""),
            "max_heartbeat_throttle_interval": timedelta(milliseconds=100),
        }
        workflows = {"workflows": WORKFLOWS, "workflow_runner": UnsandboxedWorkflowRunner()}
        with (
            patch.object(format, "FORMAT", number),
            patch.object(runs, "read_record", self.script.read_record),
        ):
            async with (
                Worker(self.client, task_queue=self.queue, **workflows, **common),
                Worker(self.client, task_queue=waits_of(self.queue), **common),
            ):
                yield

    async def listed(self, count: int = 1):
        """Wait until Temporal's list, which lags, shows so many open runs of another format."""

        async def found():
            return len(open_runs := await self.other_formats.runs()) >= count and open_runs

        return await until(found)

    @asynccontextmanager
    async def upgraded(self, count: int = 1, **settings) -> AsyncIterator[None]:
        """Upgrade the open runs, and run a worker of this format. No step is blocked any more."""
        await self.listed(count)
        self.script.calls.clear()
        self.script.waits.clear()
        assert await self.other_formats.upgrade() == []
        async with self.worker(**settings):
            yield

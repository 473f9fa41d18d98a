"""What a newer release writes is shown with the values that this code does not know, and is never acted on.

`test_state.py` has the worker that meets a newer release's record.
"""

import asyncio
import json
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from pydantic import ValidationError
from temporalio import workflow
from temporalio.exceptions import ApplicationError
from temporalio.testing import ActivityEnvironment
from temporalio.worker import UnsandboxedWorkflowRunner, Worker
from typer.testing import CliRunner

from activities.runs import ReplacementRunActivities
from replace_etcd.audit.store import AuditStore
from replace_etcd.cli import app
from replace_etcd.models.audit import AuditEvent
from replace_etcd.models.discovery import Discovery
from replace_etcd.models.doctor import DoctorReport
from replace_etcd.models.failed_replicas import FailedReplicasResult
from replace_etcd.models.janitor import RestoreResult
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.models.result import Progress, ReplacementResult
from replace_etcd.models.steps import PreflightResult, RunReference
from replace_etcd.models.survey import Survey
from replace_etcd.monitoring import etcd_clusters
from replace_etcd.monitoring.gauges import Gauges
from replace_etcd.monitoring.replacements import ENDED, RUNNING, ReplacementMetrics
from replace_etcd.temporal import search_attributes
from replace_etcd.temporal.task_queues import waits_of
from tests.support.clients.api import api, apis, eventually
from tests.support.clients.terminal import client, script, terminal, user_cluster
from tests.support.releases.names import changes
from tests.support.scripted.holds import waiting
from tests.support.scripted.script import PLAN
from tests.support.scripted.scripted_recovery import recovery_record
from tests.support.scripted.whole_node import has_failed
from tests.support.scripted_worker import scripted
from workflows.engine.delivery import DeliverAudit
from workflows.replace_failed_replicas import ReplaceFailedReplicas

__all__ = ["api", "apis", "client", "script", "scripted", "terminal", "user_cluster"]

NOW = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
RECOVERY = recovery_record(Phase.SWITCHING).recovery.model_dump(mode="json")
NEW_VOLUME = {"kind": "ephemeral", "name": "data", "storage_class": "fast"}
DIAGNOSIS = {
    "cure": "defragment",
    "problem": "fragmented",
    "summary": "the database is fragmented",
    "failed": [{"pod": "kube-etcd-1", "cause": "slow_disk", "finding": "is slow"}],
}
NEWER_PLAN = PLAN.model_dump(mode="json") | {
    "diagnosis": DIAGNOSIS,
    "pins": PLAN.target.model_dump(mode="json") | {"pod_volume": NEW_VOLUME},
    "resume": {"step": "compacting", "why": ""},
    "recovery": RECOVERY
    | {
        "action": "compact",
        "candidates": [{"name": "kube-etcd-0", "reading": "backup"}],
        "members": [RECOVERY["members"][0] | {"volume": NEW_VOLUME}],
    },
}
CHECK = {"name": "disk", "verdict": "skipped", "evidence": "not measured"}
RESULT = {
    "outcome": "compacted",
    "user_cluster": "uc",
    "reason": "it is smaller",
    "resumed_from": "compacting",
}
PROGRESS = {"phase": "compacting", "waiting_for": "window", "choices": ["postpone"], "diagnosis": DIAGNOSIS}
ETCD = {"namespace": "uc", "name": "kube-etcd"}
SURVEY = {
    "seen": 1,
    "made_at": NOW,
    "etcds": [ETCD | {"replacement": "later", "members": [{"pod": "kube-etcd-0", "health": "slow"}]}],
}
EVENT = {"run_id": "newer", "workflow_id": "replace-etcd.uc", "user_cluster": "uc", "at": NOW}
EVENTS = [
    {"kind": "started", "data": {"request": {"user_cluster": "uc", "compact": True}}},
    {"kind": "planned", "data": {"plan": NEWER_PLAN | {"checks": [CHECK]}}},
    {"kind": "postponed", "data": {"by": "ann"}},
    {"kind": "finished", "outcome": "compacted", "data": {"reason": "it is smaller", "result": RESULT}},
]
NEWER = {
    ReplacementResult: RESULT | {"plan": NEWER_PLAN},
    FailedReplicasResult: RESULT
    | {"replicas": [{"user_cluster": "uc", "stateful_set": "kube-etcd", "stage": "postponed"}]},
    Progress: PROGRESS,
    RestoreResult: {"records": [{"user_cluster": "uc", "verdict": "postponed", "phase": "compacting"}]},
    Survey: SURVEY,
    Discovery: {
        "made_at": NOW,
        "etcds": [ETCD | {"replicas": 3, "container": "etcd", "way_back": "by_sidecar"}],
    },
    AuditEvent: EVENT | {"key": "1", "kind": "postponed", "outcome": "compacted"},
}


@pytest.mark.parametrize("model", NEWER)
def test_what_is_shown_keeps_its_unknown_values(model):
    read = model.model_validate_json(json.dumps(NEWER[model]))
    written = json.loads(read.model_dump_json(warnings="error"))
    assert [*changes(NEWER[model], written, model.__name__, values=True)] == []


def test_check_with_an_unknown_verdict_is_a_warning_that_names_the_verdict():
    report = {"host": "worker-0", "version": "9.0.0", "made_at": NOW, "checks": [CHECK]}
    (check,) = DoctorReport.model_validate(report).checks
    assert (check.verdict, check.evidence.startswith("not measured (verdict `skipped`")) == ("warn", True)


@pytest.mark.parametrize(
    "newer",
    [
        {"checks": [CHECK]},
        *({name: NEWER_PLAN[name]} for name in ("diagnosis", "pins", "resume")),
        {"recovery": RECOVERY | {"members": NEWER_PLAN["recovery"]["members"]}},
    ],
)
def test_plan_that_a_worker_would_carry_out_accepts_no_unknown_value(newer):
    with pytest.raises(ValidationError):
        PreflightResult.model_validate({"plan": PLAN.model_dump(mode="json") | newer})


def test_input_and_malformed_data_are_still_rejected():
    with pytest.raises(ValidationError, match="action"):
        RecoveryRequest.model_validate({"user_cluster": "uc", "action": "compact"})
    with pytest.raises(ValidationError, match="steps"):
        ReplacementResult.model_validate(RESULT | {"steps": "none"})


@pytest.fixture
def audit(tmp_path):
    """The URL of an audit with one run of a newer release; the API's fixtures use the same file."""
    url = f"sqlite:///{tmp_path / 'audit.db'}"
    store = AuditStore.open(url)
    store.append([AuditEvent(**EVENT, **event, key=str(number)) for number, event in enumerate(EVENTS)])
    store.close()
    return url


def test_each_command_of_the_audit_shows_unknown_values(audit, tmp_path):
    def printed(command):
        ended = CliRunner().invoke(app, ["audit", *command.split()], env={"REPLACE_ETCD_AUDIT": audit})
        assert ended.exit_code == 0, (command, ended.output, ended.exception)
        return ended.stdout

    for command in ("list", "list --json", "show uc", f"year {NOW[:4]}", "export", "export --format csv"):
        assert "compacted" in printed(command), command
    shown = printed("show uc --json")
    assert all(f'"{value}"' in shown for value in ("postponed", "slow_disk", "ephemeral", "skipped"))
    printed(f"show uc --html {tmp_path / 'run.html'}")
    assert "compacted" in (tmp_path / "run.html").read_text()
    assert "4 events: the chain is intact" in printed("verify")


@workflow.defn(name="ReplaceEtcdReplica")
class NewerReplacement:
    """Asks a new question in a new phase, and fails with a new outcome; as a child it does not wait."""

    may_end = False

    @workflow.run
    async def run(self, request: dict, approved: dict | None = None) -> dict:
        known = [search_attributes.USER_CLUSTER.value_set(request["user_cluster"])]
        workflow.upsert_search_attributes([*known, search_attributes.PHASE.value_set("compacting")])
        if approved and request["user_cluster"] == "completes":
            return RESULT
        await workflow.wait_condition(lambda: self.may_end or bool(approved))
        workflow.upsert_search_attributes([search_attributes.OUTCOME.value_set("compacted")])
        raise ApplicationError("it is smaller", RESULT | {"plan": NEWER_PLAN}, type="Compacted")

    @workflow.query
    def progress(self) -> dict:
        return PROGRESS | {"verdicts": [CHECK], "waiting_since": NOW}

    @workflow.signal
    def end(self) -> None:
        self.may_end = True


@workflow.defn(name="SurveyEtcd")
class NewerSurvey:
    @workflow.run
    async def run(self, _request: dict) -> dict:
        return SURVEY


def worker_of(client, queue, *workflows, **options):
    runner = UnsandboxedWorkflowRunner()
    return Worker(client, task_queue=queue, workflows=workflows, workflow_runner=runner, **options)


@pytest.mark.tier("ci")
async def test_commands_api_pages_and_metrics_show_a_newer_run(
    client, script, terminal, api, audit, user_cluster
):
    async def shows(word, *paths):
        for path in paths:
            answer = await api.get(path)
            assert (answer.status_code, word in answer.text) == (200, True), (path, answer.text)

    async def prints(word, *commands, code=0):
        for command in commands:
            answer = await terminal(*command.split())
            said = answer.out + answer.err
            assert (answer.code, word in said, "Traceback" in said) == (code, True, False), (command, said)

    async def counted(gauge, value):
        async def count():
            return (await ReplacementMetrics(client, script.queue).read())[gauge].get(value)

        return await eventually(count)

    await shows(
        "compacted", "/v1/replacements", "/replacements", "/replacements.csv", "/replacements?year=now"
    )
    await shows(
        "compacted", *(f"{v1}/replacements/newer{more}" for v1 in ("", "/v1") for more in ("", "/audit"))
    )
    async with worker_of(client, script.queue, NewerReplacement, NewerSurvey):
        name = f"replace-etcd.{user_cluster}"
        run = await client.start_workflow(
            "ReplaceEtcdReplica", {"user_cluster": user_cluster}, id=name, task_queue=script.queue
        )
        page = f"/replacements/{run.result_run_id}"
        assert await counted(RUNNING, "compacting") == 1
        await prints(
            "compacting", f"status {name}", f"status {name} --json", f"list --user-cluster {user_cluster}"
        )
        await shows("compacting", f"/v1{page}")
        await shows("waiting for window", page, "/")
        await shows("later", "/v1/etcd-clusters", "/etcd-clusters")
        await prints("later", "survey")

        await run.signal("end")
        assert await counted(ENDED, "compacted") == 1
    await prints(
        "compacted", f"status {name}", f"status {name} --json", f"list --user-cluster {user_cluster}"
    )
    await prints("`compacted`, an outcome that this release does not know", f"watch {name}", code=1)
    await shows("compacted", page, f"/v1{page}")
    waits = ReplacementRunActivities(client).wait_for_replacement
    ended = await ActivityEnvironment().run(waits, RunReference(workflow_id=name, run_id=run.result_run_id))
    assert ended.outcome == "left_incomplete"


@pytest.mark.parametrize("first", ["completes", "fails"])
async def test_unknown_outcome_keeps_the_other_replacements_of_a_node_from_starting(scripted, script, first):
    has_failed(script, first, "waits")
    queue, workflows = f"{script.queue}-whole", (ReplaceFailedReplicas, NewerReplacement, DeliverAudit)
    async with (
        worker_of(scripted.client, queue, *workflows, activities=[script.play]),
        worker_of(scripted.client, waits_of(queue), activities=[script.play]),
    ):
        run = await scripted.client.start_workflow(
            "ReplaceFailedReplicas", {"node": "node-2", "at_once": 1}, id=queue, task_queue=queue
        )
        await waiting(run)
        await run.execute_update("approve", {"approver": "ann"})
        error, _ = await asyncio.wait_for(scripted.failure(run), 40)
    assert error.details[0]["counts"] == {"left_incomplete": 1, "planned": 1}


def test_unknown_value_has_a_series_that_returns_to_zero():
    series = {}
    gauge = SimpleNamespace(set=lambda number, labels: series.update({labels["phase"]: number}))
    meter = SimpleNamespace(create_gauge_float=lambda *_: gauge)
    gauges = Gauges(SimpleNamespace(with_additional_attributes=lambda _: meter), "queue")
    gauges.set({RUNNING: {"compacting": 1}})
    assert series["compacting"] == 1
    gauges.set({RUNNING: {}})
    assert series["compacting"] == 0
    assert etcd_clusters.states(Survey.model_validate(SURVEY)) == {"unknown": 1}

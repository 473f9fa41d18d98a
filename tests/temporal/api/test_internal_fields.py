"""The audit stores the structured values of a run, and no other program gets them."""

import json
from contextlib import closing

import pytest
from typer.testing import CliRunner

from replace_etcd.audit import chain, receivers
from replace_etcd.audit.store import AuditStore
from replace_etcd.cli import app
from replace_etcd.models.audit import EventKind
from replace_etcd.models.commands import ours
from replace_etcd.models.failure import Failure
from replace_etcd.models.internal import PREFIX
from replace_etcd.models.notice import Notice
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.models.situation import Situation
from replace_etcd.settings import Settings
from tests.support.audit.audit_store import BEGAN, Run

RELEASED = "replace-etcd diagnose --user-cluster user-cluster-1"
SITUATION = Situation(
    cause="the pod is Pending",
    remedy=[Remedy.of("look", ours("diagnose", user_cluster="user-cluster-1")).then_start_again()],
    failure=Failure(cause="the pod is Pending"),
)


@pytest.fixture
def run_id(apis, monkeypatch):
    run = Run()
    result = ReplacementResult(outcome="rolled_back", user_cluster="user-cluster-1", situation=SITUATION)
    events = run.whole()[:-1]
    events.append(run.event(EventKind.FINISHED, Outcome.ROLLED_BACK, result=result.model_dump(mode="json")))
    with closing(AuditStore.open(apis.audit)) as store:
        store.append(events)
        assert store.show(run.run_id).result.situation == SITUATION
    monkeypatch.setenv("REPLACE_ETCD_AUDIT", apis.audit)
    return run.run_id


def assert_only_released(text):
    assert RELEASED in text
    assert PREFIX not in text


@pytest.mark.parametrize("path", ["", "/audit"])
async def test_api_leaves_them_out(api, run_id, path):
    assert_only_released((await api.get(f"/v1/replacements/{run_id}{path}")).text)


@pytest.mark.parametrize("option", ["--json", "--output=yaml"])
def test_command_line_leaves_them_out(run_id, option):
    assert_only_released(CliRunner().invoke(app, ["audit", "show", run_id, option]).stdout)


def test_hashes_of_an_export_can_be_recomputed(run_id):
    events = [json.loads(line) for line in CliRunner().invoke(app, ["audit", "export"]).stdout.splitlines()]
    assert len(events) == 4
    for event in events:
        assert chain.event_hash(event | {"body": chain.canonical(event["body"])}) == event["hash"]


def test_webhook_and_pagerduty_leave_them_out():
    notice = Notice(
        key="k", event="held", at=BEGAN, workflow_id="w", run_id="r", user_cluster="a", situation=SITUATION
    )
    settings = Settings(notify_webhook_url="https://example.test/hook", notify_pagerduty_key="key")
    webhook, pagerduty = receivers.Receivers.of(settings)._receivers
    for receiver in (webhook, pagerduty):
        body, _ = receiver.write(notice)
        assert_only_released(body.decode())

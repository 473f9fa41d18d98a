"""Results ignore the fields that they do not know, at every depth."""

from datetime import UTC, datetime

import pytest

from replace_etcd.models.discovery import Discovery
from replace_etcd.models.doctor import DoctorReport
from replace_etcd.models.failed_replicas import FailedReplicasResult
from replace_etcd.models.janitor import RestoreResult
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome, Progress, ReplacementResult
from replace_etcd.models.survey import Survey
from tests.support.scripted.script import PLAN

NOW = datetime(2026, 1, 1, tzinfo=UTC)
UNKNOWN = {"of_another_release": True}
RESULTS = [
    ReplacementResult(outcome=Outcome.PLANNED, user_cluster="a", plan=PLAN),
    FailedReplicasResult(outcome=Outcome.PLANNED, user_cluster=""),
    Progress(phase=Phase.PREFLIGHT),
    RestoreResult(),
    Discovery(made_at=NOW),
    Survey(seen=0, made_at=NOW),
    DoctorReport(checks=PLAN.checks, host="worker-0", version="99.0.0", made_at=NOW),
]


@pytest.mark.parametrize("result", RESULTS, ids=lambda result: type(result).__name__)
def test_result_ignores_an_unknown_field(result):
    sent = result.model_dump(mode="json")
    assert type(result).model_validate(sent | UNKNOWN).model_dump(mode="json") == sent


def test_unknown_fields_of_the_plan_and_its_target_are_ignored():
    sent = RESULTS[0].model_dump(mode="json")
    plan = sent["plan"] | UNKNOWN | {"pins": sent["plan"]["pins"] | UNKNOWN}
    assert ReplacementResult.model_validate(sent | {"plan": plan}).model_dump(mode="json") == sent

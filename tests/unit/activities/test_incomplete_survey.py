"""A run of many replicas is no success if its survey may have missed a failed replica."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from temporalio.testing import ActivityEnvironment

from activities.inspections.etcd_clusters import SurveyActivities
from replace_etcd.diagnosis.survey.all_etcds import NO_NODES, AllEtcds
from replace_etcd.models.result import Outcome
from replace_etcd.models.survey import SurveyRequest
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.settings import Settings
from tests.support.activity_harness import ScriptedRuns
from tests.unit.wiring.cases.workflows import fleet
from tests.unit.wiring.in_memory_temporal import Run, results
from tests.unit.wiring.runs import Case


@pytest.mark.parametrize(
    ("found", "outcome"),
    [
        (AllEtcds([], not_seen=["no StatefulSet may be read in b"], not_read=[]), Outcome.REFUSED),
        (AllEtcds([], not_seen=[], not_read=[NO_NODES]), Outcome.REPLACED),
    ],
)
def test_unread_namespace_is_no_success_but_less_evidence_is(found, outcome, monkeypatch):
    monkeypatch.setattr("activities.inspections.etcd_clusters.examine_all", AsyncMock(return_value=found))
    monkeypatch.setattr(
        "activities.inspections.etcd_clusters.identify_for_plan", AsyncMock(return_value=None)
    )
    tools = Toolbox(None, Settings(), TemporalIdentity("temporal", "default"), ScriptedRuns())
    survey = asyncio.run(ActivityEnvironment().run(SurveyActivities(tools).survey_etcd, SurveyRequest()))
    survey = survey.model_copy(update={"etcds": fleet.surveyed("a").etcds})
    result = Run().run(Case("", "", (fleet.fleet, results(survey_etcd=survey)))).result
    assert (result.outcome, result.counts) == (outcome, {"replaced": 1})
    assert survey.not_seen[0] in result.reason

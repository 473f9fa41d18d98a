"""After a reset, only the record of the run's own chain says what the workflow has changed."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from temporalio.testing import ActivityEnvironment

from activities.engine import runs
from replace_etcd.models.phase import Phase
from replace_etcd.models.reset import ResetExamined, ResetQuestion
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.settings import Settings
from tests.support.doubles.records import record
from tests.support.scripted.script import TARGET

NOW = datetime.now(UTC)
RELEASED = record(Phase.CLEANING, target=TARGET).model_copy(update={"until": NOW, "updated_at": NOW})
HELD = record(Phase.DRAINING, target=TARGET).model_copy(update={"until": NOW + timedelta(days=1)})


async def examined(monkeypatch, *records):
    """Examine a reset while the record has these states, one after the other."""
    states = iter(records)

    async def read_record(*_):
        return next(states)

    async def reset_of(*_):
        return ResetExamined()

    monkeypatch.setattr(runs, "read_record", read_record)
    monkeypatch.setattr(runs, "RECORD_SECONDS", 0)
    tools = Toolbox(None, Settings(), TemporalIdentity("c", "n"), SimpleNamespace(reset_of=reset_of))
    environment = ActivityEnvironment()
    names = {"workflow_id": RELEASED.workflow_id, "workflow_type": "ReplaceEtcdReplica"}
    environment.info = replace(environment.info, **names)
    question = ResetQuestion(user_cluster=TARGET.user_cluster, first_run_id=RELEASED.first_run_id)
    return await environment.run(runs.RunActivities(tools).examine_reset, question)


async def test_record_is_read_when_the_earlier_attempt_has_ended(monkeypatch):
    found = await examined(monkeypatch, HELD, HELD, RELEASED)
    assert (found.furthest, found.replacement) == (Phase.CLEANING, TARGET)


@pytest.mark.parametrize("other", ["workflow_id", "first_run_id"])
async def test_record_of_another_run_does_not_count(monkeypatch, other):
    assert (await examined(monkeypatch, RELEASED.model_copy(update={other: "other"}))).furthest is None

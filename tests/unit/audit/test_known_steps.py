"""The audit knows every step that a run can record. Of an unknown step, it has to say that data may be lost."""

import re

import worker
from activities.fleet import ReplacementRunActivities
from replace_etcd.audit.summary import summary_of
from replace_etcd.audit.views import details_of
from replace_etcd.models.audit import EventKind
from replace_etcd.models.result import Outcome
from replace_etcd.runs.step import steps_of
from tests.support.audit.audit_store import Run
from tests.support.repository.sources import sources

REGISTERED = {
    method.__name__ for group in (*worker.STEPS, ReplacementRunActivities) for method in steps_of(group)
}
UNRECORDED_CALLS = {"start", "_start_watchdog", "_take_over"}
"""These functions start an activity without the runner of steps, so the audit gets no event."""


def recordable_steps():
    """Return each activity that a workflow names anywhere but as the first argument of an unrecorded call."""
    mentions = re.findall(r"(?:(\w+)\(\s*)?\b[A-Z]\w*\.([a-z]\w+)", "".join(sources("workflows").values()))
    return {name for call, name in mentions if name in REGISTERED and call not in UNRECORDED_CALLS}


def run_with(step):
    run = Run()
    return details_of([run.step(step), run.event(EventKind.FINISHED, Outcome.CANCELLED)])


def test_audit_knows_every_step_that_a_run_can_record():
    steps = recordable_steps()
    assert steps >= {"remove_member", "switch_data", "restore_flag_and_strategy", "examine_reset"}
    assert {
        step for step in steps if summary_of(run_with(step)).lost != ["nothing: no data was deleted"]
    } == set()


def test_examining_a_reset_is_no_change():
    assert summary_of(run_with("examine_reset")).changed == ["nothing"]


def test_step_of_a_newer_release_may_have_lost_data():
    assert summary_of(run_with("shred")).lost == ["not known to this release, which has no step shred"]

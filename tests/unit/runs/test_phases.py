"""Each procedure has a table of its phases, and a phase of a newer release is named."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from temporalio.common import SearchAttributePair, TypedSearchAttributes

from replace_etcd.cli import attend
from replace_etcd.models import phase_tables as phases
from replace_etcd.models.kinds import phases_of
from replace_etcd.models.phase import IRREVERSIBLE, Phase
from replace_etcd.models.phase_tables import Changes
from replace_etcd.models.result import Progress, Step
from replace_etcd.temporal.search_attributes import PHASE

TABLES = (phases.REPLACEMENT, phases.RESTORE, phases.UNDO, phases.DELETION, phases.ADDITION)


def test_every_phase_has_a_meaning():
    assert {phase for table in TABLES for phase in table.meanings} == set(Phase)


@pytest.mark.parametrize("table", TABLES)
def test_the_tables_agree_with_the_workflows_on_the_point_of_no_return(table):
    for phase in table.order:
        assert (table.meanings[phase].standing.changes is Changes.IRREVERSIBLE) == (phase in IRREVERSIBLE)


def test_the_action_selects_the_table_unless_members_are_added():
    actions = ("", "restore", "undo", "delete_old_data")
    assert tuple(phases_of(action, Phase.PREFLIGHT) for action in actions) == TABLES[:4]
    assert phases_of("restore", Phase.ADDING_MEMBERS) is phases.ADDITION


@pytest.mark.parametrize("workflow_type", ["ReplaceEtcdReplica", "RecoverEtcd"])
def test_local_run_in_a_phase_of_a_newer_release_counts_as_irreversible(workflow_type):
    attributes = TypedSearchAttributes([SearchAttributePair(PHASE, "compacting")])
    run = SimpleNamespace(
        id="replace-etcd.a", workflow_type=workflow_type, typed_search_attributes=attributes
    )
    standing = attend.standing_of(run)
    assert (standing.changes, "compacting" in standing.words) == (Changes.IRREVERSIBLE, True)


@pytest.mark.parametrize(
    ("done", "words"),
    [
        ("add_member", "may not be a voter yet"),
        ("add_member promote_member", "is a voter"),
        ("add_member run_learner hand_over_member", "is a voter"),
        (
            "run_learner hand_over_member wait_for_voter delete_utility_pod add_member",
            "may not be a voter yet",
        ),
    ],
)
def test_interrupt_says_whether_the_new_member_is_promoted(done, words):
    at = datetime(2026, 1, 1, tzinfo=UTC)
    steps = [Step(name=name, started_at=at, finished_at=at, attempts=1) for name in done.split()]
    said = phases.REPLACEMENT.standing(Phase.REJOINING, Progress(phase=Phase.REJOINING, steps=steps)).words
    assert (words in said, "lacks one voter" in said) == (True, False)

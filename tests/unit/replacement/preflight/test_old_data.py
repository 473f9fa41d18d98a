"""What the plan says of old data that no step can compare, or that a person has given up."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from replace_etcd.etcd.etcdctl import CommandOutcome
from replace_etcd.etcd.histories import Relation
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Resume, Verdict
from replace_etcd.models.record import Record
from replace_etcd.replacement.preflight.facts import Placement, ReplicaVolume, Resumption, Unfinished
from replace_etcd.replacement.preflight.old_data import LAST_START, check_old_data, last_start
from tests.support.doubles.planning import members_of, planning
from tests.support.etcd.scripted_etcd import status_of
from tests.support.scripted.script import TARGET
from tests.unit.diagnosis.examples import compared


def started(name, minutes_ago=0, restarts=0):
    since = (datetime.now(UTC) - timedelta(minutes=minutes_ago)).isoformat()
    running = {"name": "etcd", "restartCount": restarts, "state": {"running": {"startedAt": since}}}
    return Pod(
        {"metadata": {"name": name, "namespace": "tenant"}, "status": {"containerStatuses": [running]}}
    )


def test_survivors_that_started_long_ago_are_no_warning():
    check = last_start([started("etcd-0", minutes_ago=120)], "etcd", "etcd-1", datetime.now(UTC))
    assert (check.verdict, check.evidence) == (Verdict.OK, "etcd-0 started 120 min ago, restart count 0")


def test_only_a_container_that_was_restarted_has_a_previous_log():
    check = last_start(
        [started("etcd-0"), started("etcd-2", restarts=1)], "etcd", "etcd-1", datetime.now(UTC)
    )
    assert check.verdict is Verdict.WARN
    assert check.commands == [
        "kubectl -n tenant logs etcd-0 -c etcd",
        "kubectl -n tenant logs etcd-2 -c etcd --previous",
    ]


@pytest.mark.parametrize(
    ("cause", "volume", "placement", "names"),
    [
        (Cause.DAMAGED_DATA, ReplicaVolume(), Placement(), []),
        (Cause.LOST_DATA, ReplicaVolume(), Placement(), [LAST_START]),
        (
            Cause.DAMAGED_DATA,
            ReplicaVolume(pod_volume=EmptyDir(name="data")),
            Placement(),
            [LAST_START, "unproved data"],
        ),
        (Cause.NODE_DOWN, ReplicaVolume(), Placement(volume_to_leave="pv-1"), [LAST_START]),
    ],
)
def test_the_plan_shows_the_last_start_only_if_no_volume_will_be_compared(cause, volume, placement, names):
    etcd = planning().etcd
    etcd = replace(etcd, members=members_of(etcd.manifest, causes={etcd.replica: cause}))
    assert [check.name for check in check_old_data(None, etcd, volume, placement)] == names


IN_EMPTY_DIR = ReplicaVolume(pod_volume=EmptyDir(name="data"))


def refusals(etcd):
    checks = check_old_data(None, etcd, IN_EMPTY_DIR, Placement())
    return [check for check in checks if check.verdict is Verdict.REFUSE]


@pytest.mark.parametrize("relation", [Relation.UNKNOWN, Relation.BEHIND])
def test_comparison_of_the_keys_proves_nothing_about_the_other_files_of_an_empty_dir(relation):
    etcd = planning().etcd
    observed = etcd.members.observed
    answer = CommandOutcome(status_of("a1", 1, 1))
    failed = replace(observed.member(etcd.replica), answer=answer, compared=compared(etcd.replica, relation))
    members = [failed if member.name == etcd.replica else member for member in observed.members]
    etcd = replace(etcd, members=replace(etcd.members, observed=replace(observed, members=members)))
    assert ["deletes every file in emptyDir data" in check.evidence for check in refusals(etcd)] == [True]


@pytest.mark.parametrize(
    ("cause", "is_refused"),
    [(Cause.DAMAGED_DATA, True), (Cause.UNKNOWN_ERROR, True), (Cause.LOST_DATA, False)],
)
def test_an_empty_dir_that_cannot_be_read_needs_the_decision_of_a_person(cause, is_refused):
    etcd = planning().etcd
    etcd = replace(etcd, members=members_of(etcd.manifest, causes={etcd.replica: cause}))
    assert ["--source kube-etcd-0" in check.remedy for check in refusals(etcd)] == [True] * is_refused


@pytest.mark.parametrize("by_a_run", [False, True])
def test_only_the_removal_by_a_run_has_judged_an_empty_dir(by_a_run):
    etcd = planning().etcd
    unfinished = Unfinished(Record.model_construct(target=TARGET) if by_a_run else None)
    removed = Resumption(unfinished=unfinished, resume=Resume(step=Phase.CLEANING, why=""))
    assert bool(refusals(replace(etcd, resumption=removed))) != by_a_run


def test_the_plan_says_that_a_chosen_source_costs_the_data_of_an_empty_dir():
    (check,) = check_old_data(
        "kube-etcd-0", planning().etcd, ReplicaVolume(pod_volume=EmptyDir(name="data")), Placement()
    )
    assert (check.verdict, check.evidence.endswith("it is deleted with emptyDir data")) == (
        Verdict.WARN,
        True,
    )

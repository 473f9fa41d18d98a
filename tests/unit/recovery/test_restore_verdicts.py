"""The decisions that keep a restore, or the deletion of kept data, from losing writes that nobody has given up."""

from dataclasses import fields, replace
from unittest.mock import Mock

import pytest

from replace_etcd.etcd import first_ids
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.models import changed
from replace_etcd.models.errors import NoProgress, NotYet, PreconditionFailed
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery import Loss, Reading, RecoveryRequest, VolumeFacts
from replace_etcd.recovery.kept_data import must_all_serve
from replace_etcd.recovery.restore import verdicts
from replace_etcd.recovery.restore.part import Restore, restore_in, with_restore
from tests.unit.recovery.targets import copy, target

PODS = target().member_pods


def following(pods, revision=1, cluster_id="c1"):
    """The statuses of members that follow the first of them."""
    return {pod: status(pod, pods[0], cluster_id, revision) for pod in pods}


def status(member_id, leader_id, cluster_id, revision):
    return MemberStatus(
        member_id=member_id,
        cluster_id=cluster_id,
        version="3.6.0",
        leader_id=leader_id,
        raft_index=9,
        revision=revision,
    )


def restored(pods, revision):
    ids = {member.pod: first_ids.member_id(target(), member) for member in target().members}
    return {pod: status(ids[pod], ids[pods[0]], first_ids.cluster_id(target()), revision) for pod in pods}


def test_every_field_of_the_part_is_stored_under_its_name():
    values = {field.name: object() for field in fields(Restore)}
    stored = with_restore(target(), Restore(**values))
    assert {name: getattr(stored, name) for name in values} == values
    assert restore_in(stored) == Restore(**values)
    assert restore_in(target()) == Restore()


@pytest.mark.parametrize(
    ("request_fields", "serving", "is_planning", "overrides_quorum", "is_provisional"),
    [
        ({}, [], True, False, False),
        ({}, PODS[1:], True, False, False),
        ({"source": "etcd-0"}, PODS[1:], True, True, False),
        ({"source": "etcd-0", "unless_quorum": True}, PODS[1:], True, False, False),
        ({"source": "etcd-0"}, PODS, True, True, True),
        ({"source": "etcd-0"}, PODS, False, True, False),
        ({"from_snapshot": "a.db"}, PODS, True, True, False),
    ],
)
def test_only_a_named_source_overrides_a_quorum_and_a_serving_source_is_read_again(
    request_fields, serving, is_planning, overrides_quorum, is_provisional
):
    examined = verdicts.ExaminedData({"etcd-0": copy(0, 5)}, copy(0, 5), Loss(), following(serving))
    request = RecoveryRequest(user_cluster="tenant", **request_fields)
    restore = verdicts.chosen_restore(target(), request, examined, is_planning=is_planning)
    assert (restore.overrides_quorum, restore.is_provisional) == (overrides_quorum, is_provisional)
    assert [candidate.name for candidate in restore.candidates] == PODS
    assert restore.source == restore.candidates[0]


WIPED = Restore(candidates=[copy(n, 1, reading=Reading.SERVING) for n in (1, 2)])


@pytest.mark.parametrize(
    ("restore", "statuses", "note"),
    [
        (Restore(), {}, "no member follows"),
        (Restore(), following(PODS, 9, "restored"), "no member follows"),
        (WIPED, following(PODS[1:]), "only the wiped"),
        (Restore(overrides_quorum=True), following(PODS, 9), "gives way"),
    ],
)
def test_members_may_be_stopped_if_no_write_is_lost_unasked(restore, statuses, note):
    assert note in verdicts.must_have_no_new_quorum(restore, statuses, "restored")


@pytest.mark.parametrize("statuses", [following(PODS[1:], 2), following(PODS)], ids=["a key", "a member"])
def test_a_quorum_that_has_more_than_at_the_plan_is_not_stopped(statuses):
    with pytest.raises(PreconditionFailed, match="would lose its writes"):
        verdicts.must_have_no_new_quorum(WIPED, statuses, "restored")


def test_the_second_examination_may_not_exceed_the_approval():
    approved = target(loss=Loss(writes=1))
    verdicts.must_be_as_approved(approved, approved, [Check.warn("values", "a doubt")])
    without_volume = approved.with_members([changed(approved.members[0], needs_volume=True)])
    for now, checks in [
        (target(loss=Loss(writes=2)), []),
        (without_volume, []),
        (approved, [Check.refuse("room", "too little", "make room")]),
    ]:
        with pytest.raises(PreconditionFailed, match="the plan does not hold"):
            verdicts.must_be_as_approved(approved, now, checks)


def test_only_serving_data_is_given_up_for_a_named_source():
    overriding, serving = Restore(overrides_quorum=True), WIPED.candidates[0]
    assert verdicts.is_given_up(overriding, serving)
    assert not verdicts.is_given_up(overriding, copy(1, 5))
    assert not verdicts.is_given_up(Restore(), serving)


@pytest.mark.parametrize(
    ("has_data", "is_unreadable", "cluster_id", "has_writes", "is_opened"),
    [
        (False, False, "c2", True, False),
        (True, False, "c1", False, False),
        (True, False, "c1", True, True),
        (True, False, "c2", False, True),
        (False, True, "", False, True),
    ],
)
def test_changed_files_are_opened_unless_they_show_no_write(
    has_data, is_unreadable, cluster_id, has_writes, is_opened
):
    files = Mock(has_data=has_data, is_unreadable=is_unreadable, log=Mock(cluster_id=cluster_id))
    files.has_writes_after.return_value = has_writes
    assert verdicts.may_have_new_writes(copy(1, 5, facts=VolumeFacts()), files) is is_opened


def test_writes_since_the_plan_stop_the_restore():
    verdicts.must_not_be_newer(copy(0, 7), copy(1, 5), copy(1, 7))
    file = copy(0, 7, reading=Reading.FILE)
    verdicts.must_not_be_newer(file, copy(1, 5, reading=Reading.SERVING), copy(1, 8))
    for source in (copy(0, 7), file):
        with pytest.raises(PreconditionFailed, match="etcd-1 has newer data"):
            verdicts.must_not_be_newer(source, copy(1, 5), copy(1, 8))


def test_no_rollback_after_a_switch_or_without_the_volume_of_the_source():
    restore, members = Restore(source=copy(0, 5)), target().members
    first_lost = [changed(members[0], needs_volume=True), *members[1:]]
    assert verdicts.may_still_roll_back(restore, members, [])
    assert verdicts.may_still_roll_back(replace(restore, source=copy(1, 5)), first_lost, [])
    assert not verdicts.may_still_roll_back(restore, members, ["etcd-2"])
    assert not verdicts.may_still_roll_back(restore, first_lost, [])


def test_a_log_that_has_changed_since_its_check_is_not_switched():
    verdicts.must_have_checked_log("etcd-0", "a", "a")
    verdicts.must_have_checked_log("etcd-0", "a", "")
    with pytest.raises(NoProgress, match="etcd has run in etcd-0"):
        verdicts.must_have_checked_log("etcd-0", "a", "b")


def test_a_member_counts_as_failed_only_beside_a_restored_majority():
    assert verdicts.failed_beside_quorum(target(), restored(PODS[:2], 5), []) == PODS[2:]
    assert verdicts.failed_beside_quorum(target(), following(PODS[:2]), []) == []
    with pytest.raises(NotYet, match="only 1 of the 2"):
        verdicts.failed_beside_quorum(target(), restored(PODS[:1], 5), PODS[2:])
    verdicts.must_have_volumes_for_quorum(3, PODS[2:], "record")
    with pytest.raises(PreconditionFailed, match="lost volumes of etcd-1, etcd-2"):
        verdicts.must_have_volumes_for_quorum(3, PODS[1:], "record")


def test_the_verification_needs_the_restored_members_and_their_revision():
    planned = target(source=copy(0, 5))
    verdicts.must_be_the_new_cluster(planned, restored(PODS, 5))
    with pytest.raises(NoProgress, match="not the restored member"):
        verdicts.must_be_the_new_cluster(planned, following(PODS, 5))
    with pytest.raises(NoProgress, match="below that of the restored data"):
        verdicts.must_be_the_new_cluster(planned, restored(PODS, 4))


def test_kept_data_stays_while_a_member_does_not_serve():
    must_all_serve(PODS, following(PODS))
    with pytest.raises(PreconditionFailed, match="etcd-2 is not healthy"):
        must_all_serve(PODS, following(PODS[:2]))

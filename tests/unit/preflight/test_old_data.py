"""What a replacement does with the old data: by the plan, and by the comparison on the volume."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from replace_etcd.etcd.command_results import CommandOutcome
from replace_etcd.etcd.histories import Relation
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.kept_data import HISTORY
from replace_etcd.kubernetes.pods.wipe import old_data_on_volume
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.errors import NoProgress, PreconditionFailed
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.observation.value import Compared
from replace_etcd.preflight import history
from replace_etcd.preflight.facts import Placement, ReplicaVolume
from replace_etcd.preflight.members.last_start import LAST_START, last_start
from replace_etcd.preflight.stages.old_pod import check_old_data
from replace_etcd.preflight.storage.volume import VolumeTrial
from replace_etcd.runs.situations import after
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


@pytest.mark.parametrize(
    ("size", "relation", "verdicts"),
    [
        (10**6, Relation.UNKNOWN, [Verdict.WARN]),
        (10**9, Relation.UNKNOWN, [Verdict.REFUSE]),
        (10**9, Relation.BEHIND, []),
    ],
)
def test_an_empty_dir_is_not_deleted_for_lack_of_a_hash(size, relation, verdicts):
    etcd = planning().etcd
    observed = etcd.members.observed
    answer = CommandOutcome(status_of("a1", 1, 1).model_copy(update={"db_size": size}))
    failed = replace(observed.member(etcd.replica), answer=answer, compared=compared(etcd.replica, relation))
    members = [failed if member.name == etcd.replica else member for member in observed.members]
    etcd = replace(etcd, members=replace(etcd.members, observed=replace(observed, members=members)))
    checks = check_old_data(None, etcd, ReplicaVolume(pod_volume=EmptyDir(name="data")), Placement())
    assert [check.verdict for check in checks if check.name == "unproved data"] == verdicts


def test_the_plan_says_that_a_chosen_source_costs_the_data_of_an_empty_dir():
    (check,) = check_old_data(
        "kube-etcd-0", planning().etcd, ReplicaVolume(pod_volume=EmptyDir(name="data")), Placement()
    )
    assert (check.verdict, check.evidence.endswith("it is deleted with emptyDir data")) == (
        Verdict.WARN,
        True,
    )


def judged(relation, *, is_ahead=False, has_room=True, can_defragment=True, **fields):
    found = compared(TARGET.replica, relation, is_ahead=is_ahead)
    trial = VolumeTrial(
        [], "7", has_room_to_keep=has_room, has_room_to_defragment=has_room and can_defragment
    )
    return history.as_compared(TARGET.model_copy(update=fields), trial, found)


@pytest.mark.parametrize(
    ("relation", "facts", "is_kept", "verdict"),
    [
        (Relation.SAME, {}, False, Verdict.OK),
        (Relation.BEHIND, {"has_room": False}, False, Verdict.OK),
        (Relation.UNKNOWN, {}, True, Verdict.WARN),
        (Relation.UNKNOWN, {"can_defragment": False}, False, Verdict.WARN),
        (Relation.UNKNOWN, {"joins_by_itself": True, "data_path": "."}, False, Verdict.WARN),
        (Relation.ANOTHER, {"is_removed": True, "can_defragment": False}, True, Verdict.WARN),
        (Relation.ANOTHER, {"is_removed": True}, True, Verdict.WARN),
        (Relation.ANOTHER, {"follows_earlier_removal": True}, True, Verdict.WARN),
    ],
)
def test_the_run_goes_on(relation, facts, is_kept, verdict):
    found = judged(relation, **facts)
    assert (found.is_kept, found.check.verdict) == (is_kept, verdict)
    assert "(the evidence)" in found.check.evidence
    assert ("deleted unproved" in found.check.evidence) == (relation is Relation.UNKNOWN and not is_kept)


@pytest.mark.parametrize(
    ("has_room", "fields", "verdict", "words"),
    [
        (True, {}, Verdict.OK, "has that room now"),
        (False, {}, Verdict.WARN, "has no room for the old data, the new database and its defragmentation"),
        (None, {}, Verdict.WARN, "was not measured yet"),
        (True, {"joins_by_itself": True, "data_path": "."}, Verdict.WARN, "start script"),
    ],
)
def test_the_plan_says_before_the_approval_when_data_is_deleted_unproved(has_room, fields, verdict, words):
    (check,) = history.announce(TARGET.model_copy(update=fields), has_room=has_room, awaits_approval=True)
    assert check.verdict is verdict
    assert "deleted unproved" in check.evidence
    assert words in check.evidence


@pytest.mark.parametrize(
    ("relation", "facts", "error", "words"),
    [
        (Relation.ANOTHER, {}, PreconditionFailed, "has data that the survivors lack"),
        (Relation.BEHIND, {"is_ahead": True}, PreconditionFailed, "has data that the survivors lack"),
        (Relation.ANOTHER, {"has_room": False, "is_removed": True}, NoProgress, "no place"),
    ],
)
def test_the_run_stops_with_the_comparison_and_both_commands(relation, facts, error, words):
    with pytest.raises(error) as raised:
        judged(relation, **facts, in_place=True, client_secret="root")
    told = after(raised.value.failure)
    assert words in told.cause
    assert told.cause.endswith("kube-etcd-1 (50 keys), and the majority (1 key)")
    etcd = f"--user-cluster {TARGET.user_cluster} --stateful-set kube-etcd"
    (remedy,) = told.remedy
    assert remedy.action.startswith("decide whose data is right")
    assert remedy.commands == [
        f"replace-etcd recover {etcd} --source kube-etcd-1 --client-secret root",
        f"replace-etcd start {etcd} --source kube-etcd-0 --client-secret root --procedure in-place",
    ]


@pytest.mark.parametrize("has_room", [True, False])
def test_a_chosen_source_keeps_the_data_if_there_is_room(has_room):
    target = TARGET.model_copy(update={"source": "kube-etcd-0"})
    found = history.as_chosen(target, VolumeTrial([], "7", has_room_to_keep=has_room))
    assert (found.is_kept, "is deleted" in found.check.evidence) == (has_room, not has_room)


NO_PLACE = {"joins_by_itself": True, "data_path": "."}
NO_ROOM = "data-kube-etcd-1 has no room for the old data, the new database and its defragmentation"
SCRIPT = "the image's start script takes any file on this volume for a member's data"
KEPT = f"so the old data is kept in {old_data_on_volume(TARGET, HISTORY)}"
NOT_PROVED = "the survivors are not proved to have all the data of kube-etcd-1 (the evidence)"
HAS_MORE = "kube-etcd-1 has data that the survivors lack (the evidence)"
CHOSEN = "the data of kube-etcd-0 is chosen over that of kube-etcd-1"
IF_UNPROVED = "if the survivors cannot be proved to have the data of kube-etcd-1, that data is"


@pytest.mark.parametrize(
    ("relation", "facts", "evidence"),
    [
        (Relation.SAME, {}, "the survivors have all the data of kube-etcd-1 (the evidence)"),
        (Relation.UNKNOWN, {}, f"{NOT_PROVED}, {KEPT}"),
        (
            Relation.UNKNOWN,
            {"has_room": False},
            f"{NOT_PROVED}; {NO_ROOM}, so the old data is deleted unproved",
        ),
        (Relation.UNKNOWN, NO_PLACE, f"{NOT_PROVED}; {SCRIPT}, so the old data is deleted unproved"),
        (Relation.ANOTHER, {"is_removed": True}, f"{HAS_MORE}, {KEPT}"),
    ],
)
def test_the_evidence_says_what_becomes_of_the_data(relation, facts, evidence):
    assert judged(relation, **facts).check.evidence == evidence


@pytest.mark.parametrize(("joins_by_itself", "data_path"), [(True, "data"), (False, ".")])
def test_data_can_be_kept_unless_a_start_script_reads_the_whole_volume(joins_by_itself, data_path):
    assert judged(Relation.UNKNOWN, joins_by_itself=joins_by_itself, data_path=data_path).is_kept


def test_data_that_the_survivors_lack_is_not_wiped_for_lack_of_a_place():
    target = TARGET.model_copy(update=NO_PLACE | {"is_removed": True})
    undescribed = Compared(compared(TARGET.replica, Relation.ANOTHER).comparison)
    with pytest.raises(NoProgress) as raised:
        history.as_compared(target, VolumeTrial([], "7", has_room_to_keep=True), undescribed)
    advice = "Make room on it, or abandon this run and decide"
    assert raised.value.failure.cause == f"{HAS_MORE}, and {history.NO_PLACE}. {advice}"


@pytest.mark.parametrize(
    ("fields", "evidence"),
    [({}, f"{CHOSEN}, {KEPT}"), (NO_PLACE, f"{CHOSEN}; {history.NO_PLACE}, so it is deleted")],
)
def test_a_chosen_source_keeps_the_data_only_if_it_has_a_place(fields, evidence):
    target = TARGET.model_copy(update=fields | {"source": "kube-etcd-0"})
    assert history.as_chosen(target, VolumeTrial([], "7", has_room_to_keep=True)).check.evidence == evidence
    assert history.announce(target, has_room=False) == []


@pytest.mark.parametrize(("has_room", "room"), [(True, "has that room now"), (None, "was not measured yet")])
def test_without_an_approval_the_plan_only_states_the_room(has_room, room):
    (check,) = history.announce(TARGET, has_room=has_room)
    assert check.verdict is Verdict.OK
    assert check.evidence.startswith(f"{IF_UNPROVED} kept")
    assert check.evidence.endswith(f"the volume {room}")


def test_without_room_the_plan_advises_a_copy():
    evidence = f"{IF_UNPROVED} deleted unproved: {NO_ROOM}"
    remedy = "copy that data off the volume first if you may need it"
    assert history.announce(TARGET, has_room=False) == [Check.warn("old history", evidence, remedy)]

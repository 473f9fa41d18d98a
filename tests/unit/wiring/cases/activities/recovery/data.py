"""The cases of the steps in `activities/recovery/data.py`."""

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Action, Procedure, Renaming
from replace_etcd.models.repair import Repair
from replace_etcd.recovery.restore.part import restore_in
from tests.support.scripted.scripted_recovery import KEPT
from tests.unit.wiring.situations.cluster import FIRST, LAST, PODS, SNAPSHOT, new_pod, stateful_set
from tests.unit.wiring.situations.recovery import (
    CANDIDATES,
    FILES,
    HELD_BACK,
    NO_MOUNT,
    REFUSED,
    REQUEST,
    STATUSES,
    UNMOUNTABLE,
    during,
    keeps_pods,
    member_is,
    stopped,
    unchanged_with,
    undo,
    verdict,
    volume_of,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import answers, cases, fence, gone, inputs, target


def only_on(*pods, then=True, otherwise=False):
    return lambda _world, volume, *_: then if volume.name in pods else otherwise


EXAMINATION = {
    "mount_usable": lambda world, tools, attempt, target, pods, **_: (
        target,
        [volume_of(world, tools, attempt, target, pod) for pod in pods],
    ),
    "renaming_of_followers": None,
    "renaming_of_volumes": None,
    "Reader": lambda *_: Named(
        "reader",
        files=dict.fromkeys(PODS, FILES),
        serving={},
        copies={LAST: Named("", volume=Named("its holder"))},
    ),
    "Examination": lambda world, reader, *_, **__: Named(
        "examination",
        reader=reader,
        candidates={},
        source=CANDIDATES[2],
        loss=lambda _: Named("its loss"),
        **world.noting("read", "confirm_soundness"),
    ),
    "with_usable_volumes": unchanged_with("volumes", 1),
    "verdicts.chosen_restore": lambda _world, target, *_, **__: restore_in(target),
    "verdicts.pods_without_vote": [FIRST],
    "verdicts.may_be_needless": False,
    "verdicts.must_be_as_approved": None,
    "pods_to_start": None,
    "check_need": verdict("need"),
    "check_hooks": verdict("hooks"),
    "check_snapshot_of_replacement": verdict("snapshot of a replacement"),
    "check_v2_keys": verdict("v2 keys"),
    "save_snapshots": unchanged_with("snapshots", 0),
    "postponed_copy": None,
}

CASES = [
    *cases(
        "examine_data",
        during(Phase.EXAMINING),
        inputs(unsound=[FIRST]),
        answers(EXAMINATION),
        also={
            "again after the stop": [fence(phase=Phase.STOPPING), answers(postponed_copy=SNAPSHOT)],
            "a source is named": [
                inputs(request=REQUEST.model_copy(update={"source": LAST})),
                answers(pods_to_start=HELD_BACK),
            ],
            "a check refuses": [answers(check_need=[REFUSED])],
            "the members have other peer URLs": [answers(renaming_of_volumes=Renaming(changes=[]))],
            "starting the pods is enough": [answers(pods_to_start=HELD_BACK)],
            "scaling back is enough": [
                answers(pods_to_start=HELD_BACK, with_size=Named("at its full size")),
                stateful_set(replicas=1),
            ],
            "members serve": [
                answers(
                    {"verdicts.may_be_needless": True, "verdicts.must_still_serve": None},
                    action_instead=Named("advice"),
                    Reader=lambda *_: Named(
                        "reader",
                        files={},
                        serving=STATUSES,
                        copies={LAST: Named("", volume=Named("its holder"))},
                    ),
                )
            ],
        },
        refused={"scaling back is not enough": [stateful_set(replicas=1)]},
    ),
    *cases(
        "find_kept_data",
        during(Phase.EXAMINING, action=Action.DELETE_OLD_DATA),
        answers(
            {"MemberVolume.list_kept": ["old"], "MemberVolume.kept_data": {}},
            plan_deletion=unchanged_with("deletion", 0),
            plan_undo=unchanged_with("undo", 0),
            check_equal_data=verdict("equal data"),
        ),
        also={
            "for an undo": [undo],
        },
    ),
    *cases(
        "search_for_earlier_data",
        during(Phase.EXAMINING, Procedure.CHANGE_TEMPLATE, repair=Repair(sentence="mend")),
        answers(
            observe=Named(
                "observation", member=lambda pod: Named(pod, name=pod, pod=None, never_had_volume=pod == LAST)
            ),
            search=Named("searched"),
            check_earlier_data=unchanged_with("earlier data", 1),
        ),
        also={
            "a volume admits one pod": [member_is(FIRST, is_exclusive=True)],
            "a volume is an emptyDir": [member_is(FIRST, volume=EmptyDir(name="data"))],
            "a volume cannot be mounted": [answers(mount=NO_MOUNT)],
        },
    ),
    *cases(
        "confirm_lost_quorum",
        during(Phase.PREPARING),
        refused={"etcd has a quorum": [answers(ask_running_members=STATUSES)]},
    ),
    *cases(
        "confirm_source",
        during(Phase.STOPPING),
        answers(
            {
                "Reader.read_files": [FILES],
                "Reader.open_alone": Named("its data now"),
                "verdicts.may_have_new_writes": True,
                "verdicts.must_not_be_newer": None,
            }
        ),
        also={
            "a log has changed": [
                answers({"MemberVolume.fingerprint": only_on(FIRST, then="longer", otherwise="log")})
            ],
            "a log has changed without writes": [
                answers(
                    {
                        "MemberVolume.fingerprint": only_on(FIRST, then="longer", otherwise="log"),
                        "verdicts.may_have_new_writes": False,
                    }
                )
            ],
            "its data is given up": [
                answers({"MemberVolume.fingerprint": "longer", "verdicts.is_given_up": True})
            ],
        },
    ),
    *cases(
        "keep_source_snapshot",
        during(Phase.PREPARING),
        answers(copy_to_worker=SNAPSHOT),
        also={
            "a member runs": [target(running_pod=FIRST), fence(phase=Phase.STOPPING)],
            "only the running data": [target(running_pod=FIRST), inputs(only_running_data=True)],
        },
    ),
    *cases(
        "restore_beside_old_data",
        during(Phase.PREPARING),
        answers({"MemberVolume.is_prepared": only_on(FIRST)}),
        also={"all are prepared": [answers({"MemberVolume.is_prepared": True})]},
    ),
    *cases(
        "find_switched_volumes",
        during(Phase.SWITCHING),
        answers({"MemberVolume.is_prepared": only_on(FIRST)}),
        also={"one is switched": [answers({"MemberVolume.has_begun_to_switch": only_on(LAST)})]},
    ),
    *cases(
        "switch_data",
        during(Phase.SWITCHING),
        stopped,
        inputs(fingerprints={FIRST: "log", LAST: "log"}),
        also={
            "a retry": [
                answers({"MemberVolume.has_begun_to_switch": True, "MemberVolume.fingerprint": "moved"})
            ],
            "an undo": [
                undo,
                inputs(fingerprints={}),
                answers(
                    {
                        "MemberVolume.has_begun_to_switch": only_on(FIRST, LAST),
                        "MemberVolume.kept_in": only_on(LAST, then=[KEPT], otherwise=[]),
                    }
                ),
            ],
            "the pods have stayed": [keeps_pods, answers({"in_place.not_stopped": []})],
            "a volume refuses": [answers({"MemberVolume.exchange": PreconditionFailed("no restored data")})],
        },
        refused={
            "somebody has scaled etcd up": [stateful_set(replicas=3)],
            "a pod is left": [new_pod()],
            "etcd runs in a pod that has stayed": [keeps_pods, answers({"in_place.not_stopped": [FIRST]})],
            "a log has changed": [
                answers({"MemberVolume.fingerprint": only_on(LAST, then="longer", otherwise="log")})
            ],
        },
    ),
    *cases(
        "discard_restored_data",
        during(Phase.ROLLING_BACK),
        also={
            **UNMOUNTABLE,
            "a volume admits one pod": [
                member_is(FIRST, is_exclusive=True),
                member_is(LAST, is_exclusive=True),
                gone(POD, LAST),
            ],
        },
    ),
    *cases(
        "delete_kept_data",
        during(Phase.PREPARING),
        answers(ask_running_members=STATUSES),
        refused={
            "a member has failed": [
                answers(ask_running_members={FIRST: STATUSES[FIRST], LAST: STATUSES[LAST]})
            ]
        },
    ),
]

"""The cases of each step of a recovery, and so of a repair."""

import json
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.etcd.joining import NewMember
from replace_etcd.kubernetes.cluster import (
    CLAIM,
    CONFIG_MAP,
    DEPLOYMENT,
    POD,
    SERVICE,
    STATEFUL_SET,
    VOLUME,
    CommandResult,
)
from replace_etcd.kubernetes.edits.halted_rollout import FORMER, SUSPENDED
from replace_etcd.kubernetes.edits.scale import REPLICAS
from replace_etcd.kubernetes.held_back_pods import Creation
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.models.data_volume import ClaimedVolume, EmptyDir
from replace_etcd.models.errors import (
    NoProgress,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    RecordGone,
)
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.healer import Healer
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Impact, Judged, Resume
from replace_etcd.models.recovery import (
    Action,
    Addition,
    Candidate,
    Client,
    HeldBack,
    LostNode,
    PasswordChange,
    PeerUrlChange,
    Procedure,
    RecoveryMember,
    RecoveryRequest,
    RecoveryTarget,
    Renaming,
)
from replace_etcd.models.recovery_steps import TargetUpdated
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.repair import Edit, Repair, Space
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import MemberAdded
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.recovery.members.verdicts import Voters
from replace_etcd.recovery.password.verdicts import Logins
from replace_etcd.recovery.restore.part import restore_in
from replace_etcd.recovery.volumes.pod import LABEL, recovery_pod_name
from replace_etcd.recovery.volumes.root_password import Login
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.settings import Settings
from replace_etcd.temporal.runs import Chain
from tests.support.scripted.script import PLAN
from tests.support.scripted.scripted_recovery import KEPT
from tests.unit.wiring.situations import (
    ALL_DOWN,
    DENIED,
    DONE,
    ETCD,
    FAILED,
    FIRST,
    HEALTHY,
    LAST,
    LEARNER,
    NAMESPACE,
    NEW,
    OLD,
    ON_DELETE,
    ONE_DOWN,
    PODS,
    REPLICA,
    ROLLING,
    SNAPSHOT,
    SURVIVORS,
    UNSTARTED,
    annotated,
    becomes_voter,
    block,
    held,
    lease_renewed,
    listed,
    member,
    new_pod,
    node_is,
    ready,
    stateful_set,
    status,
    template,
    terminating,
    three_members,
    widened,
    with_service,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import (
    InTurn,
    answers,
    attempt,
    both,
    cases,
    fence,
    gone,
    inputs,
    members,
    no_controllers,
    no_record,
    put,
    record,
    run_is,
    settings,
    target,
)

CANDIDATES = [Candidate(name=pod, fingerprint="log", revision=9) for pod in PODS]
TARGET = RecoveryTarget(
    user_cluster=NAMESPACE,
    stateful_set=ETCD,
    stateful_set_uid="uid-sts",
    container=ETCD,
    certificates_secret="",
    token="token",
    members=[
        RecoveryMember(
            pod=pod,
            name=pod,
            peer_url=f"https://{pod}.{ETCD}:2380",
            volume=ClaimedVolume(name=f"data-{pod}"),
            data_path=".",
            node=f"node-{ordinal + 1}",
        )
        for ordinal, pod in enumerate(PODS)
    ],
    clients=[Client(kind="Deployment", namespace=NAMESPACE, name="api", replicas=2)],
    candidates=CANDIDATES,
    source=CANDIDATES[2],
    source_pod=LAST,
    served=[LAST],
)
REQUEST = RecoveryRequest(user_cluster=NAMESPACE)
STATUSES = {pod: status(member_id) for pod, member_id in zip(PODS, ("a0", "b1", "c2"), strict=True)}
DIAGNOSIS = EtcdDiagnosis(cure=Cure.RESTORE, summary="no quorum")
HEALTH = ClusterHealth(STATUSES, members=[*SURVIVORS, OLD], alarms=[], comparison="equal hashes")
OBSERVED = Named(
    "observation",
    majority=Named("", members=[*SURVIVORS]),
    following=[FIRST, LAST],
    pods={},
    quorum=2,
    stateful_set=Named("the StatefulSet"),
    has_majority=False,
)
NO_MOUNT, RECORD_GONE = NoProgress("it cannot be mounted"), RecordGone("the record is gone")
REFUSED = Check.refuse("something", "it is wrong", "mend it")


def volume_of(_world, _tools, _attempt, target, pod, **_):
    volume = MemberVolume.__new__(MemberVolume)
    vars(volume).update(member=target.member(pod), name=pod, has_data=True, database_bytes=2**20)
    return volume


def only_on(*pods, then=True, otherwise=False):
    return lambda _world, volume, *_: then if volume.name in pods else otherwise


def verdict(name):
    """A check that shows in the result under this name."""
    return [Check.ok(name, "it is good")]


def unchanged_with(name, position):
    return lambda _world, *arguments, **_: Judged(arguments[position], verdict(name))


CHANGES = {
    **dict.fromkeys(
        f"MemberVolume.{name}"
        for name in (
            "exchange",
            "discard",
            "delete_kept_data",
            "block",
            "unblock",
            "set_data_aside",
            "delete_false_marker",
        )
    ),
    **dict.fromkeys(
        (
            "prepare_volumes",
            "stop_in_pod",
            "keep_stopped",
            "change_members",
            "remove_marker",
            "Restarts.until_back",
        )
    ),
    "remove_leftovers": lambda _world, _tools, _attempt, _target, pods, **_: [*pods],
    "administer": DONE,
    "Learner.start": "started",
}
READS = {
    "mount": volume_of,
    "MemberVolume.fingerprint": "log",
    "MemberVolume.has_begun_to_switch": False,
    "MemberVolume.is_prepared": False,
    "MemberVolume.kept_in": [],
    "MemberVolume.must_have_room": None,
    "delete_copies": None,
    "ask_running_members": {},
    "until_safe_to_stop_all": None,
    "until_none_may_serve_unseen": [FIRST],
    "must_not_get_writes": None,
    "must_be_as_planned": lambda _world, found, _target: found,
    "with_few_attempts": block,
    "observe": OBSERVED,
    "read_objects": Named("objects"),
    "replace": lambda _world, value, **changes: (
        value if isinstance(value, Named) else replace(value, **changes)
    ),
    "assess": DIAGNOSIS,
    "with_unfinished_replacement": lambda _world, _tools, observed: observed,
    "check_successors": verdict("successors"),
    "read_healers": [],
    "Learner.own_pod": Pod({"metadata": {"name": "its own pod"}}),
}


def during(phase, procedure=Procedure.RESTORE, **parts):
    def given(world):
        world.target = TARGET.model_copy(update={"procedure": procedure, **parts})
        three_members(world)
        world.shared |= READS | CHANGES
        world.changing |= CHANGES.keys()
        fence(phase=phase)(world)
        inputs(pods=PODS, request=REQUEST)(world)
        put(DEPLOYMENT, "api", spec={"replicas": 2, "selector": {"matchLabels": {"app": "api"}}})(world)
        for name, owner in {"api-1": "api-abc", "neighbour": "other-abc"}.items():
            owners = [{"kind": "ReplicaSet", "name": owner}]
            put(
                POD,
                name,
                metadata={"labels": {"app": "api"}, "ownerReferences": owners},
                spec={"nodeName": "node-1"},
            )(world)

    return given


def member_is(pod, **changes):
    return lambda world: target(
        members=[
            each.model_copy(update=changes) if each.pod == pod else each for each in world.target.members
        ]
    )(world)


def part(name, **changes):
    return lambda world: target(**{name: getattr(world.target, name).model_copy(update=changes)})(world)


def recovery_pod(pod, node="node-1"):
    name = recovery_pod_name(TARGET.member(pod), Settings())
    return put(POD, name, metadata={"labels": {LABEL: ETCD}}, spec={"nodeName": node})


stopped = both(
    stateful_set(replicas=0),
    annotated(STATEFUL_SET, ETCD, {REPLICAS: "3"}),
    *(gone(POD, pod) for pod in PODS),
)
lost = both(
    node_is(False, "node-1"),
    lease_renewed("then", "node-1"),
    member_is(
        FIRST,
        lost_node=LostNode(name="node-1", lease="then"),
        needs_volume=True,
        node="",
        claim_uid="uid-claim",
        volume_to_keep="pv-0",
    ),
)
keeps_pods = target(keeps_pods=True)
undo = target(action=Action.UNDO, procedure=Procedure.UNDO)
UNMOUNTABLE = {
    "a volume cannot be mounted": [answers(mount=InTurn(NO_MOUNT, volume_of))],
    "the record is deleted meanwhile": [answers(mount=RECORD_GONE)],
}

WORKLOADS = [
    *cases(
        "stop_clients",
        during(Phase.STOPPING),
        also={
            "for an undo": [undo],
            "again during the switch": [fence(phase=Phase.SWITCHING)],
            "a pod is on a lost node": [lost],
            "a pod stays": [no_controllers],
        },
    ),
    *cases(
        "start_clients",
        during(Phase.RESTORING),
        widened,
        put(DEPLOYMENT, "api", metadata={"annotations": {REPLICAS: "2"}}, spec={"replicas": 0}),
        also={"somebody has scaled it": [put(DEPLOYMENT, "api", spec={"replicas": 5})]},
    ),
    *cases(
        "stop_members",
        during(Phase.STOPPING),
        answers({"in_place.stop": None}),
        also={
            "a node is lost": [lost],
            "etcd was ended before": [target(renaming=Renaming(changes=[]), has_pre_stop_hook=True)],
            "again during the switch": [fence(phase=Phase.SWITCHING), stopped],
            "a replacement keeps a pod stopped": [
                held(),
                answers({"Learner.delete_and_release": lambda world, *_: gone(POD, REPLICA)(world)}),
            ],
            "the pods stay": [keeps_pods, lost],
            "the pods stay during the switch": [keeps_pods, lost, fence(phase=Phase.SWITCHING)],
            "only one member stops": [
                keeps_pods,
                target(
                    procedure=Procedure.SET_PASSWORD,
                    password_change=PasswordChange(source="s", stopped=[LAST]),
                ),
            ],
            "somebody scales it up": [answers(scaled_to_zero=[])],
        },
        refused={
            "a lost node is Ready": [lost, node_is(True, "node-1")],
            "a lost node has renewed its Lease": [lost, lease_renewed("now", "node-1")],
        },
    ),
    *cases(
        "start_members",
        during(Phase.STARTING),
        stopped,
        with_service,
        answers(
            {"in_place.start": None}, for_stopped_members=lambda _world, _tools, found, _target: (found, "")
        ),
        also={
            "in a rollback": [fence(phase=Phase.ROLLING_BACK), member_is(FIRST, has_pod=False)],
            "a rollback has nothing to start": [
                fence(phase=Phase.ROLLING_BACK),
                annotated(STATEFUL_SET, ETCD, {REPLICAS: None}),
            ],
            "a rollback finds no StatefulSet": [fence(phase=Phase.ROLLING_BACK), gone(STATEFUL_SET, ETCD)],
            "the pods have stayed": [keeps_pods],
            "a former pod is left": [new_pod(0)],
            "a former pod is on a dead node": [new_pod(0), node_is(False, "node-1")],
            "our pod has got another owner": [
                new_pod(
                    0,
                    metadata={
                        "ownerReferences": [
                            {"kind": "ConfigMap", "name": f"{Settings().record}-recovery"},
                            {"kind": "Backup", "name": "nightly"},
                        ]
                    },
                )
            ],
        },
    ),
    *cases(
        "renew_lost_volumes",
        during(Phase.SWITCHING),
        stopped,
        lost,
        recovery_pod(FIRST),
        put(VOLUME, "pv-0", spec={"persistentVolumeReclaimPolicy": "Delete"}),
        also={"a retry": [put(CLAIM, f"data-{FIRST}", metadata={"uid": "uid-new"})]},
        refused={"the node is Ready": [node_is(True, "node-1")]},
    ),
    *cases(
        "delete_recovery_pods",
        during(Phase.STARTING),
        recovery_pod(FIRST),
        recovery_pod(LAST),
        put(POD, "trial", metadata={"labels": {trial_pod.LABEL: "template"}}),
        also={"one is spared": [inputs(spared=recovery_pod_name(TARGET.member(LAST), Settings()))]},
    ),
    *cases("restore_service_of_members", during(Phase.ROLLING_BACK), widened),
    *cases(
        "claim_recovery_record",
        during(Phase.EXAMINING),
        no_record,
        also={
            "it continues a run": [
                fence(previous_run_ids=["earlier"]),
                record(first_run_id="earlier", furthest=Phase.STARTING, learners={FIRST: "d4"}),
            ],
            "it undoes a run": [
                fence(previous_run_ids=["earlier"]),
                undo,
                record(first_run_id="earlier", furthest=Phase.STARTING, recovery=TARGET),
            ],
        },
    ),
    *cases(
        "note_recovery_reason",
        during(Phase.HELD),
        inputs(reason="it went wrong"),
        also={"the run gives up": [inputs(outcome=Outcome.LEFT_INCOMPLETE)]},
    ),
    *cases(
        "delete_recovery_record",
        during(Phase.RESTORING),
        answers(
            observe_outcome=lambda _world, _etcd, _target, missing_in, _seconds: HEALTHY.model_copy(
                update={"missing": missing_in(ALL_DOWN)}
            )
        ),
        also={
            "after an undo": [undo],
            "in a rollback": [fence(phase=Phase.ROLLING_BACK)],
            "it is gone": [no_record],
        },
    ),
    *cases(
        "take_over_recovery",
        during(Phase.STOPPING),
        record(first_run_id="earlier", workflow_id="other"),
        run_is(Chain.CLOSED, "earlier"),
        inputs(from_first_run="earlier"),
        also={"after the switch": [record(furthest=Phase.STARTING)]},
    ),
]

FILES = Named("files", problem="", log=Named("", has_v2_keys=False))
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
        loss=lambda _: None,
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
    "check_v2_keys": verdict("v2 keys"),
    "save_snapshots": unchanged_with("snapshots", 0),
    "postponed_copy": None,
}
HELD_BACK = HeldBack(pods=[REPLICA, LAST], awaited=FIRST, sound=PODS)
DATA = [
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
            "scaling back is enough": [answers(pods_to_start=HELD_BACK), stateful_set(replicas=1)],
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
        ),
        also={"for an undo": [undo]},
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
    *cases(
        "observe_members",
        during(Phase.SWITCHING),
        *(put(VOLUME, f"pv-{ordinal}", spec={"local": {"path": "/disk"}}) for ordinal in range(3)),
        also={
            "a node is lost": [node_is(False, "node-1"), answers(can_move=False)],
            "a volume can follow its pod": [node_is(False, "node-1"), answers(can_move=True)],
            "a claim is gone": [gone(CLAIM, f"data-{FIRST}")],
            "a claim is being deleted": [terminating(CLAIM, f"data-{FIRST}")],
            "an emptyDir has ended with its pod": [
                member_is(FIRST, volume=EmptyDir(name="data")),
                gone(POD, FIRST),
            ],
            "the StatefulSet was created again": [put(STATEFUL_SET, ETCD, metadata={"uid": "uid-other"})],
            "during the verification": [
                fence(phase=Phase.VERIFYING),
                gone(CLAIM, f"data-{FIRST}"),
                answers({"verdicts.failed_beside_quorum": [FIRST]}),
            ],
        },
        refused={
            "the StatefulSet is gone": [gone(STATEFUL_SET, ETCD)],
            "the StatefulSet has other claims": [member_is(FIRST, volume=ClaimedVolume(name="other"))],
            "the StatefulSet has another container": [target(container="other")],
            "too few volumes are left": [
                fence(phase=Phase.STARTING),
                gone(CLAIM, f"data-{FIRST}"),
                gone(CLAIM, f"data-{LAST}"),
            ],
        },
    ),
    *cases(
        "verify_recovery",
        during(Phase.VERIFYING),
        answers(
            {
                "verdicts.must_be_the_new_cluster": None,
                "Survivors.agreed_members": listed,
                "Survivors.run": DONE,
                "Survivors.alarms_by": [],
            },
            read_objects=Named(
                "objects",
                members=[Named(pod, name=pod, is_running=True) for pod in PODS],
                with_answers=lambda _: Named("answers"),
                stateful_set=None,
                pods=None,
            ),
            read_statuses=HEALTH,
            try_other_accesses=Named("", etcdctl=None, statuses=STATUSES, health=HEALTH),
            with_comparison=HEALTH,
        ),
        also={
            "etcd denies a write": [answers({"Survivors.run": DENIED})],
            "a member answers late": [
                answers(
                    try_other_accesses=InTurn(
                        Named("", etcdctl=None, statuses={FIRST: STATUSES[FIRST]}, health=HEALTH),
                        Named("", etcdctl=None, statuses=STATUSES, health=HEALTH),
                    )
                )
            ],
        },
        refused={
            "other members are listed": [members(*SURVIVORS, NEW)],
            "a write fails": [answers({"Survivors.run": FAILED})],
            "the data exceeds the quota": [
                answers({"Survivors.run": CommandResult("", "database space exceeded", 1)})
            ],
            "the hashes differ": [answers(with_comparison=replace(HEALTH, difference="hashes differ"))],
            "etcd has an alarm": [answers({"Survivors.alarms_by": [Alarm(member_id="a0", alarm="CORRUPT")]})],
        },
    ),
]


def voters_are(*listed):
    return answers(
        ask_voters=lambda _world, _tools, target: Voters(
            target, FIRST, status("a0", revision=9, db_size=2**20), [*listed]
        )
    )


async def add_after_note(_world, _new, read, note, **_):
    found, listed = await read()
    if not found:
        await note()
    return MemberAdded(member_id="b2", members=[*listed, UNSTARTED.model_copy(update={"learner": True})])


ADDITION = Addition(
    cluster_id="c", voters=[FIRST, LAST], departed=[REPLICA], update_strategy=ROLLING, revision="r"
)
adding = both(
    during(Phase.ADDING_MEMBERS, Procedure.ADD_MEMBERS, addition=ADDITION),
    inputs(pod=REPLICA, pods=[REPLICA], patience_seconds=600),
    voters_are(*SURVIVORS),
)
compared = answers(
    {
        "Reader": lambda *_: Named("reader", files={REPLICA: FILES}, read_member=ready(CANDIDATES[1])),
        "RunningMember.of": Named("the quorum"),
    },
    VolumeWitness=Named("the volume"),
    compare=Named("comparison"),
    with_comparison=CANDIDATES[1],
    has_claim=True,
)
other_history = answers(with_comparison=CANDIDATES[1].model_copy(update={"has_other_history": True}))
MEMBERS = [
    *cases(
        "examine_departed_data",
        adding,
        compared,
        answers(
            {"Survivors.run": DONE},
            read_health=HEALTH,
            check_data=verdict("data")[0],
            examine_learners=unchanged_with("learners", 2),
        ),
        also={
            "a volume has other writes": [other_history],
            "a volume admits one pod": [member_is(REPLICA, is_exclusive=True)],
            "only root may administer etcd": [
                target(client_secret="root"),
                answers({"Survivors.run": InTurn(DENIED, DONE)}),
            ],
            "nobody may administer etcd": [answers({"Survivors.run": DENIED})],
        },
        refused={"a voter does not answer": [answers(read_health=replace(HEALTH, unanswered=["no answer"]))]},
    ),
    *cases(
        "stop_departed_pods",
        adding,
        with_service,
        also={
            "its member has become a voter": [record(learners={REPLICA: "b2"}), answers(remove_leftovers=[])]
        },
    ),
    *cases(
        "confirm_departed_data",
        adding,
        compared,
        also={
            "a log has changed": [answers({"MemberVolume.fingerprint": "longer"})],
            "its member votes": [voters_are(*SURVIVORS, NEW)],
            "the request trusts the voters": [part("addition", trusts_voters=True)],
        },
        refused={
            "a volume has other writes": [answers({"MemberVolume.fingerprint": "longer"}), other_history]
        },
    ),
    *cases(
        "add_learner",
        adding,
        held(),
        recovery_pod(REPLICA),
        record(learners={}),
        answers(
            {"NewMember.add": add_after_note, "MemberVolume.kept_in": [KEPT]},
            new_member=lambda *_: NewMember.__new__(NewMember),
        ),
        also={
            "the pod runs again": [new_pod(), answers(keep_stopped=lambda world, *_: held()(world))],
            "it has become a voter": [new_pod(), voters_are(*SURVIVORS, NEW), answers(remove_leftovers=[])],
            "somebody releases the pod": [new_pod()],
        },
        refused={
            "the addition gives no answer": [answers({"NewMember.add": OutcomeUnknown("no answer")})],
            "it still gives no answer": [attempt(9), answers({"NewMember.add": OutcomeUnknown("no answer")})],
            "somebody else has added it": [voters_are(*SURVIVORS, LEARNER)],
        },
    ),
    *cases(
        "start_learner",
        adding,
        part("addition", skips_scripts=True),
        voters_are(*SURVIVORS, LEARNER),
        refused={"it was removed": [voters_are(*SURVIVORS)]},
    ),
    *cases(
        "promote_learner",
        adding,
        part("addition", skips_scripts=True),
        answers(becomes_voter=becomes_voter, new_member=Named("", id="b2")),
    ),
    *cases(
        "hand_over_added_member",
        adding,
        also={
            "etcd cannot spare it": [answers({"hand_over": NotYet("one is down"), "Learner.runs": True})],
            "its pod is late": [answers({"hand_over": NotYet("no pod"), "Learner.runs": False})],
        },
    ),
    *cases(
        "verify_added_members",
        adding,
        answers({"VotersOfQuorum.reached": True}, read_health=HEALTH),
        also={
            "it does not vote": [answers({"VotersOfQuorum.reached": False})],
            "the data differs": [answers(read_health=replace(HEALTH, difference="hashes differ"))],
        },
        refused={"its pod is not Ready": [new_pod(node=None)]},
    ),
    *cases(
        "remove_learner",
        adding,
        record(learners={REPLICA: "b2"}),
        answers({"MemberVolume.has_begun_to_switch": True}, has_claim=True),
        also={
            "the data was not moved": [
                answers({"MemberVolume.has_begun_to_switch": False}),
                member_is(REPLICA, is_exclusive=True),
            ],
            "it has no claim": [answers(has_claim=False)],
            "it votes": [voters_are(*SURVIVORS, NEW), answers(remove_leftovers=[])],
            "it is the second of two voters": [
                part("addition", voters=[FIRST]),
                voters_are(SURVIVORS[0], NEW),
                answers({"Learner.find": Named("our Pod")}),
            ],
            "the second voter is in its own pod": [
                part("addition", voters=[FIRST]),
                voters_are(SURVIVORS[0], NEW),
                answers({"Learner.find": None}, remove_leftovers=[]),
            ],
            "the voters do not answer": [answers(ask_voters=NotYet("no answer"))],
            "the voters still do not answer": [attempt(9), answers(ask_voters=NotYet("no answer"))],
            "the record is deleted meanwhile": [attempt(9), answers(mount=RECORD_GONE)],
            "the volume cannot be mounted": [answers(mount=NO_MOUNT)],
        },
    ),
    *cases(
        "release_departed_pods",
        adding,
        widened,
        answers(undo_edits_of_release_0_3=[], read_serving=Named("", listed=[*SURVIVORS, NEW])),
        also={
            "it has no member": [answers(read_serving=Named("", listed=SURVIVORS))],
            "etcd cannot spare it": [answers({"hand_over": NotYet("one is down"), "Learner.runs": True})],
        },
    ),
    *cases(
        "start_held_back_pods",
        during(Phase.PREPARING, Procedure.START_PODS, held_back=HELD_BACK),
        with_service,
        gone(POD, LAST),
        no_controllers,
        answers({"verdicts.has_quorum": True, "verdicts.is_settled": True}),
        also={
            "after a scale-down": [part("held_back", replicas=3), stateful_set(replicas=1)],
            "beside a doubtful voter": [
                part("held_back", doubtful_voters=[FIRST]),
                answers({"verdicts.is_election_open": InTurn(True, False), "verdicts.starting_pods": []}),
            ],
            "the newest member does not start": [
                part("held_back", doubtful_voters=[FIRST]),
                answers({"verdicts.is_election_open": True, "verdicts.starting_pods": [REPLICA]}),
            ],
            "a member is Ready late": [answers({"verdicts.is_settled": InTurn(False, True)})],
            "no quorum comes": [
                answers({"verdicts.has_quorum": False}, action_instead=None, QUORUM_SECONDS=0)
            ],
            "a pod is refused": [
                answers(create_held_back_pods=Creation(failures=[Failure(cause="no quota")]))
            ],
        },
    ),
]

CHANGE = PeerUrlChange(pod=FIRST, member_id="a0", old="https://old:2380", new=SURVIVORS[0].peer_urls[0])
AT_OLD_URL = [member("a0", 0, peer_urls=[CHANGE.old])]
ACCESS = EtcdctlAccess(endpoint="https://127.0.0.1:2379")
OBJECTS = Named(
    "objects",
    stateful_set=Named("the StatefulSet"),
    container=None,
    members=[Named(pod, name=pod, is_running=True) for pod in PODS],
    member=lambda _: Named("", is_running=True),
    with_answers=lambda _: Named("answers"),
    pods=None,
)


def password(**change):
    return both(
        during(
            Phase.STOPPING,
            Procedure.SET_PASSWORD,
            password_change=PasswordChange(source="the Secret", rejected_by=[FIRST, LAST], **change),
        ),
        answers(
            {"ReachedBy.of": None},
            read_objects=OBJECTS,
            read_statuses=HEALTH,
            try_other_accesses=Named("", etcdctl=None),
        ),
    )


def own_logins(*logins):
    return answers(
        {
            "RunningMembers.try_own": InTurn(
                *(lambda _world, _members, pods, login=login: dict.fromkeys(pods, login) for login in logins)
            )
        }
    )


async def ready_in_turn(turns):
    return next(turns)


def maintained(*logins):
    def with_quorum(world, _members):
        turns = iter(logins)
        return nullcontext(
            Named(
                "",
                volume=Named("", name=FIRST),
                try_password=partial(ready_in_turn, turns),
                etcdctl=ready(""),
                **world.noting("set_password"),
            )
        )

    return answers(
        first_with_quorum=with_quorum,
        start_maintenance_pod=Named("maintenance Pod"),
        parse_members=[],
        must_be_own_cluster=None,
    )


REJECTING, ACCEPTING = (dict.fromkeys(PODS, login) for login in (Login.REJECTED, Login.ACCEPTED))
LOGINS = [
    *cases(
        "update_peer_urls",
        during(
            Phase.PREPARING, Procedure.UPDATE_PEER_URLS, renaming=Renaming(changes=[CHANGE], quorum_of="c")
        ),
        answers({"Survivors.members_by": InTurn(AT_OLD_URL, [*SURVIVORS])}, ask_running_members=STATUSES),
        also={
            "a retry": [answers({"Survivors.members_by": [*SURVIVORS]})],
            "it is not applied": [answers({"Survivors.members_by": AT_OLD_URL})],
            "etcd denies it": [answers(administer=DENIED)],
            "it fails": [answers(administer=FAILED)],
        },
        refused={"these pods have no leader": [answers(ask_running_members={})]},
    ),
    *cases(
        "block_etcd",
        during(Phase.STOPPING),
        inputs(pods=[FIRST, LAST]),
        gone(POD, LAST),
        answers({"cluster.execute": InTurn(CommandResult("7", "", 0), FAILED, DONE)}),
    ),
    *cases("unblock_etcd", during(Phase.STOPPING), inputs(pods=[FIRST, LAST]), also=UNMOUNTABLE),
    *cases(
        "examine_password",
        password(),
        fence(phase=Phase.EXAMINING),
        answers(
            {"RunningMembers.try_all": Logins(REJECTING, REJECTING)},
            with_hooks=OBJECTS,
            objection_to_password=None,
            read_databases=(Named("", databases=[Named("", peer_urls=["url"])]), None),
            foreign_peers=[],
            with_admitted_stop=unchanged_with("stop", 2),
            pods_with_option=[],
            peer_volumes=None,
            check_change=verdict("change"),
            try_on_copy=Login.REJECTED,
            choose_change=PasswordChange(source="the Secret", rejected_by=[FIRST], stopped=[FIRST]),
            only_root_can_tell=False,
            check_next_action=verdict("next action"),
        ),
        also={
            "no member answers": [answers({"RunningMembers.try_all": Logins({}, {})})],
            "the Secret has no usable password": [
                answers(objection_to_password="it is empty", refuse_password=REFUSED)
            ],
            "the password works": [answers({"RunningMembers.try_all": Logins(ACCEPTING, ACCEPTING)})],
            "only the pods have an old password": [
                answers(
                    {"RunningMembers.try_all": Logins(ACCEPTING, REJECTING)},
                    plan_restart=Repair(sentence="restart"),
                    with_planned_template=unchanged_with("template", 0),
                    refuse_restart=None,
                )
            ],
            "the data lists other peers": [answers(foreign_peers=["other"], check_next_action=[REFUSED])],
            "a pod would delete its data": [answers(pods_with_option=[FIRST])],
        },
    ),
    *cases(
        "set_root_password",
        password(stopped=[FIRST, LAST]),
        with_service,
        recovery_pod(FIRST),
        maintained(Login.REJECTED, Login.ACCEPTED),
        also={
            "it works already": [maintained(Login.ACCEPTED)],
            "it is still rejected": [maintained(Login.REJECTED, Login.REJECTED)],
            **{
                f"through a pod, {how}": [
                    part("password_change", through=FIRST, access=ACCESS),
                    answers(
                        {
                            "RunningMembers.try_secret": InTurn(*logins),
                            "EtcdClient.members_by": [],
                            "cluster.feed": answer,
                        },
                        read_password=b"secret",
                    ),
                ]
                for how, (answer, *logins) in {
                    "as usual": (DONE, Login.REJECTED, Login.ACCEPTED),
                    "it works already": (DONE, Login.ACCEPTED),
                    "it is still rejected": (DONE, Login.REJECTED),
                    "etcdctl fails": (FAILED, Login.REJECTED),
                }.items()
            },
        },
    ),
    *cases(
        "delete_removal_markers",
        password(stopped=[FIRST, LAST], leaves_marker=True),
        also={
            **UNMOUNTABLE,
            "no hook leaves one": [part("password_change", leaves_marker=False)],
            "a volume is lost": [lost],
        },
    ),
    *cases(
        "restart_with_password",
        password(restarted=[FIRST, LAST], leaves_marker=True),
        own_logins(Login.REJECTED, Login.ACCEPTED),
        answers({"in_place.start": None}),
        also={
            "a pod is stopped already": [
                own_logins(Login.ACCEPTED),
                answers({"in_place.is_stopped": InTurn(True, False)}),
            ],
            "etcd cannot spare a member": [
                own_logins(Login.REJECTED),
                answers(stop_in_pod=NoProgress("one is down")),
            ],
        },
    ),
    *cases(
        "verify_password",
        password(),
        own_logins(Login.UNANSWERED, Login.ACCEPTED),
        also={"it is still rejected": [own_logins(Login.REJECTED)]},
    ),
]

IMAGE = Edit(path=["spec", "containers", ETCD, "image"], before="etcd", after="better")
PROBE = Edit(path=["spec", "containers", ETCD, "livenessProbe"], before={"periodSeconds": 1}, after=None)
OPTION = Edit(path=["data", "quota"], before="1", after="2", config_map="options")
REPAIR = Repair(sentence="mend", edits=[IMAGE, OPTION], suspended=[PROBE], failed=[REPLICA])
MIB = 2**20
HEALER = Healer(name="Argo CD")


def state_with(*serving, left=(), stale=()):
    def state(world, *_, **__):
        found = StatefulSet(world.cluster.objects[STATEFUL_SET.kind, ETCD])
        return Named(
            "state",
            stateful_set=found,
            has_alarm=False,
            serves=lambda pod: pod in serving,
            has_left=lambda pod: pod in left,
            still_has=lambda _: stale,
        )

    return state


repairing = both(
    during(Phase.STOPPING, Procedure.CHANGE_TEMPLATE, repair=REPAIR),
    put(
        CONFIG_MAP, "options", data={"quota": "1"}, metadata={"managedFields": [{"manager": "replace-etcd"}]}
    ),
)
with_probe = stateful_set(
    template={"spec": {"containers": [template()["spec"]["containers"][0] | {"livenessProbe": PROBE.before}]}}
)
mended = both(
    stateful_set(template=template(image="better"), updateStrategy=ON_DELETE),
    put(
        STATEFUL_SET,
        ETCD,
        metadata={
            "annotations": {
                FORMER: json.dumps(ROLLING),
                SUSPENDED: json.dumps([PROBE.model_dump(mode="json")]),
            },
            "managedFields": [{"manager": "replace-etcd"}],
        },
    ),
    put(CONFIG_MAP, "options", data={"quota": "2"}),
)
unreadable_healer = answers(
    read_healers=[Named("a healer", application=None)],
    must_be_paused=None,
    remedy_to_pause_healers=Remedy.of("pause it"),
)
restarting = both(repairing, inputs(revision="r", stale={REPLICA: "uid-1"}, failed=[REPLICA], pod=REPLICA))
FULL = {
    pod: status(each.member_id, revision=revision, db_size=8 * MIB, db_size_in_use=2 * MIB)
    for (pod, each), revision in zip(reversed(STATUSES.items()), (9, 8, 10), strict=True)
}
full = both(
    during(Phase.STOPPING, Procedure.FREE_SPACE, repair=Repair(sentence="free", space=Space(quota=8 * MIB))),
    answers(
        {
            "verdicts.members_to_defragment": FULL,
            "ServingDisk.why_no_room": "",
            "ServingDisk.write_rate": 1e8,
            "Survivors.status": FULL[FIRST],
        },
        read_serving=Named("serving", pods=PODS),
        danger_to="",
    ),
)
REPAIRS = [
    *cases(
        "change_template",
        repairing,
        with_probe,
        with_service,
        inputs(edits=[IMAGE, OPTION, PROBE], suspended=[PROBE], restarted=[LAST]),
        answers({"verdicts.stale_pods": {REPLICA: "uid-1"}}),
        also={
            "a pause is only stated": [unreadable_healer, inputs(is_pause_stated=True)],
            "the trial edit is reverted": [unreadable_healer, answers(wait_for=None)],
            "the Service is missing": [
                target(service_to_widen=""),
                gone(SERVICE, ETCD),
                part("repair", service={"clusterIP": "None"}),
            ],
            "the Service is wrong": [
                target(service_to_widen=""),
                part("repair", service={"clusterIP": "None", "publishNotReadyAddresses": True}),
            ],
            "the suspensions end": [
                mended,
                inputs(edits=[PROBE.inverse], suspended=[], only_if_healthy=True),
                answers(
                    {"verdicts.why_suspensions_stay": "", "verdicts.changes_disaster_recovery": True},
                    read_state=state_with(*PODS),
                ),
            ],
            "the suspensions stay": [
                mended,
                inputs(only_if_healthy=True),
                answers({"verdicts.why_suspensions_stay": "one is down"}, read_state=state_with()),
            ],
            "somebody has changed the ConfigMap": [put(CONFIG_MAP, "options", data={"quota": "3"})],
        },
        refused={"somebody has changed the image": [stateful_set(template=template(image="theirs"))]},
    ),
    *cases(
        "resume_rollouts",
        repairing,
        mended,
        also={"no pod would restart": [new_pod(ordinal) for ordinal in range(3)]},
    ),
    *cases(
        "take_change_back",
        repairing,
        with_probe,
        *(new_pod(ordinal) for ordinal in range(3)),
        mended,
        fence(phase=Phase.ROLLING_BACK),
        answers(
            {
                "verdicts.has_change_helped": False,
                "verdicts.pods_to_restart_in_rollback": {REPLICA: "uid-1"},
                "verdicts.pods_to_await_in_rollback": [LAST],
            },
            read_state=state_with(*PODS),
            is_as_planned=True,
            why_not_admitted="",
        ),
        also={
            "it has helped": [answers({"verdicts.has_change_helped": True})],
            "it is final": [part("repair", is_final=True)],
            "it has helped, but is not admitted": [
                answers(
                    {"verdicts.has_change_helped": True}, why_not_admitted=InTurn("a policy denies it", "")
                )
            ],
            "neither template is admitted": [
                answers({"verdicts.has_change_helped": True}, why_not_admitted="a policy denies it")
            ],
            "its owner has taken the template over": [
                stateful_set(updateStrategy=ROLLING),
                answers(is_as_planned=False),
            ],
            "somebody has changed the image": [stateful_set(template=template(image="theirs"))],
            "a sync could start a rollout": [answers({"verdicts.may_healer_start_rollout": True})],
            "a member is down": [
                answers({"verdicts.undoable_while_unhealthy": [IMAGE]}, read_state=state_with(FIRST))
            ],
            "a marker may be left": [answers({"verdicts.changes_disaster_recovery": True})],
            "in a restore": [part("repair", is_part_of_restore=True)],
            "the StatefulSet is gone": [answers(read_state=PreconditionFailed("it is gone"))],
        },
    ),
    *cases(
        "restart_stuck_members",
        restarting,
        inputs(together=True),
        answers(
            {
                "verdicts.pods_to_restart_at_once": {REPLICA: "uid-1", LAST: "uid-2"},
                "verdicts.departed_pods": [],
                "verdicts.pods_to_restart_in_turn": [FIRST],
                "Restarts.watchdog": block,
                "Restarts.restart": state_with(*PODS, stale=[LAST]),
            },
            read_state=state_with(FIRST),
            must_be_as_changed=None,
            incident_of=Named("", findings={}),
        ),
        also={
            "a hook has removed a member": [
                answers({"Restarts.restart": state_with(FIRST, LAST), "verdicts.departed_pods": [REPLICA]})
            ],
            "it has helped in part": [
                answers({"Restarts.restart": state_with(FIRST, LAST), "verdicts.has_restart_helped": True})
            ],
            "it has not helped": [
                answers({"Restarts.restart": state_with(FIRST, LAST), "verdicts.has_restart_helped": False})
            ],
        },
    ),
    *cases(
        "restart_member",
        restarting,
        with_service,
        target(healers=[HEALER]),
        answers({"Restarts.restart_serving": state_with(*PODS)}),
        also={
            "it was deleted already": [new_pod()],
            "it has left": [answers({"Restarts.restart_serving": state_with(FIRST, LAST, left=[REPLICA])})],
            "it does not come back": [answers({"Restarts.restart_serving": state_with(FIRST, LAST)})],
        },
    ),
    *cases("plan_return_of_members", repairing, answers(plan_addition=ADDITION, new_token="next")),
    *cases(
        "verify_repair",
        repairing,
        answers({"Restarts.until_ready": None, "verdicts.uncured_cause": Failure(cause="it is left")}),
        also={
            "after freeing space": [
                part("repair", space=Space(quota=MIB)),
                answers({"Survivors.run": CommandResult("", "database space exceeded", 1)}),
            ]
        },
    ),
    *cases(
        "keep_history",
        full,
        with_service,
        settings(snapshot_dir="/snapshots"),
        answers(
            {"MemberVolume.save_snapshot_of_member": None},
            fetch_snapshot=SNAPSHOT,
            is_only_cure=InTurn(True, False),
        ),
        also={
            "a member is away": [answers(read_serving=Named("serving", pods=[FIRST]))],
            "there is no directory": [settings(snapshot_dir=None)],
            "a volume has no room": [answers({"ServingDisk.why_no_room": "it is full"})],
            "a defragmentation is dangerous": [answers(danger_to="too little memory")],
        },
    ),
    *cases(
        "compact_history",
        full,
        also={
            "a retry": [answers(administer=CommandResult("", "required revision has been compacted", 1))],
            "etcd denies it": [answers(administer=DENIED)],
            "it fails": [answers(administer=FAILED)],
        },
    ),
    *cases(
        "defragment_member",
        full,
        inputs(pod=FIRST),
        also={
            "it would free little": [answers(frees_little=True)],
            "it still compacts": [
                answers(
                    {
                        "Survivors.status": InTurn(
                            FULL[FIRST].model_copy(update={"db_size_in_use": 7 * MIB}), FULL[FIRST]
                        )
                    }
                )
            ],
            "its volume has no room": [answers({"ServingDisk.why_no_room": "it is full"})],
            "it is dangerous": [answers(danger_to="too little memory")],
            "its disk is too slow for its probe": [
                answers({"probes.seconds_until_killed": 3.0}, danger_to=InTurn("", "the probe would end it"))
            ],
            "it leads, and leases could expire": [answers(prepare_stop="it still leads", seconds_to_read=9)],
            "it fails": [answers(administer=FAILED)],
        },
    ),
    *cases("disarm_space_alarm", full, also={"it fails": [answers(administer=FAILED)]}),
]


def planned(checks=(), cure=Cure.RESTORE, **changes):
    def plan(world, *_):
        diagnosis = DIAGNOSIS.model_copy(update={"cure": cure})
        return Judged(
            PLAN.model_copy(
                update={"recovery": world.target.model_copy(update=changes), "diagnosis": diagnosis}
            ),
            [*checks],
        )

    return answers({"RecoveryPlanActivities.plan_from_objects": plan})


def unfinished_at(phase):
    return answers(
        {
            "RecoveryPlanActivities.check_unfinished": Judged(
                PLAN.model_copy(update={"resume": Resume(step=phase, why="")}), []
            )
        }
    )


APPROVAL = cases(
    "confirm_recovery_plan",
    during(Phase.WAITING_FOR_APPROVAL),
    planned(),
    inputs(
        unexamined=TARGET.model_copy(update={"source": None}), cure=Cure.RESTORE, impacts=[Impact.STARTS_PODS]
    ),
    answers({"Survivors.health_now": ONE_DOWN}, is_as_planned=True, differences=[]),
    also={
        "the plan differs": [answers(differences=["another member"])],
        "the plan differs after the run has begun": [
            inputs(has_begun=True),
            answers(differences=InTurn(*[["another member"]] * 20, [])),
        ],
        "the plan differs for half a minute": [answers(differences=InTurn(*[["another member"]] * 20, []))],
        "a check refuses": [planned([REFUSED])],
        "a check of another procedure refuses": [planned(Impact.STOPS_ALL.concerns(REFUSED))],
        "a check of this procedure refuses": [planned(Impact.STARTS_PODS.concerns(REFUSED))],
        "etcd has a quorum": [planned(cure=Cure.REPLACE)],
        "etcd had a quorum before": [planned(cure=Cure.REPLACE), target(serving_revision=9)],
        "etcd has a quorum before an undo": [planned(cure=Cure.NONE_NEEDED), undo],
        "the template has changed": [answers(is_as_planned=False)],
        "the template has changed, and no pod starts": [answers(is_as_planned=False), inputs(impacts=[])],
        "the template has changed before a repair": [
            answers(is_as_planned=False),
            inputs(impacts=[]),
            target(procedure=Procedure.CHANGE_TEMPLATE, repair=REPAIR),
        ],
        "a repair": [target(procedure=Procedure.CHANGE_TEMPLATE, repair=REPAIR)],
        "a repair that only root can derive": [
            target(procedure=Procedure.FREE_SPACE, repair=REPAIR),
            planned(repair=Repair(sentence="", needs_root=True)),
            answers(
                {"RepairPlanActivities.examine_repair": lambda world, *_: TargetUpdated(target=world.target)}
            ),
        ],
        "a restart for the password": [
            target(procedure=Procedure.CHANGE_TEMPLATE, repair=Repair(sentence="restart")),
            inputs(unexamined=TARGET.model_copy(update={"procedure": Procedure.SET_PASSWORD})),
        ],
        "it continues a run": [
            inputs(resume=Resume(step=Phase.SWITCHING, why="")),
            unfinished_at(Phase.SWITCHING),
        ],
        "another run has continued that run": [
            inputs(resume=Resume(step=Phase.SWITCHING, why="")),
            unfinished_at(Phase.STARTING),
        ],
    },
)


def choice(repair=None, checks=()):
    return answers(choose=Named("choice", repair=repair, checks=[*checks], postponed=verdict("postponed")))


def replacement_is(chain, phase):
    def given(world):
        found = Named(
            "the replacement",
            phase=phase,
            outcome=None,
            replica=REPLICA,
            first_run_id="other",
            belongs_to=lambda *_: False,
        )
        answers(
            {
                "other_runs.warn_of_replacement": verdict("unfinished")[0],
                "other_runs.refuse_running_replacement": REFUSED,
            },
            read_record=InTurn(None, found),
        )(world)
        run_is(chain, "other")(world)

    return given


SEEN = Named(
    "observation",
    has_majority=False,
    etcdctl=None,
    why_no_trial_client=None,
    without_learner_pods=lambda: Named("own pods", has_majority=False),
)
CHECKS = (
    "check_released_rollout",
    "check_memory",
    "check_untried_changes",
    "check_mountable",
    "check_repair",
    "check_snapshot_directory",
)
planning = answers(
    {name: verdict(name) for name in CHECKS},
    observe=SEEN,
    with_planned_repair=unchanged_with("trials", 2),
    with_login_of_root=lambda _world, target, *_: target.model_copy(update={"client_secret": "root"}),
)
PLANS = [
    *cases(
        "plan_recovery",
        during(Phase.PREFLIGHT),
        no_record,
        planning,
        choice(),
        with_service,
        answers(
            find_stateful_set=lambda world, *_, **__: Named(
                "", stateful_set=StatefulSet(world.cluster.objects[STATEFUL_SET.kind, ETCD])
            ),
            is_scaled_back_by_recovery=False,
            options_of=Named("options", repair=None),
            may_add_members=False,
            plan_target=lambda world, *_, **__: Judged(world.target, verdict("target")),
            with_choice=lambda _world, target, _choice: target,
            with_planned_template=unchanged_with("template", 0),
            stop_reason="",
            as_made_by=lambda _world, _tools, plan: plan,
        ),
        also={
            "members have left": [answers(may_add_members=True, plan_addition=ADDITION)],
            "etcd was scaled down": [answers(is_scaled_back_by_recovery=True, former_size=5)],
            "etcd was scaled down, and a source is named": [
                answers(is_scaled_back_by_recovery=True),
                inputs(source=LAST),
            ],
            "the source is no pod of it": [inputs(source=f"{ETCD}-7")],
            "an undo": [inputs(action=Action.UNDO)],
            "the choice is refused": [choice(checks=[REFUSED])],
            "the target is refused": [answers(plan_target=Judged(TARGET, [REFUSED]))],
            "the memory is refused": [answers(check_memory=[REFUSED])],
            "a repair": [
                choice(Repair(sentence="mend", service={"clusterIP": "None"})),
                answers(may_be_empty=True),
            ],
            "a repair frees space": [
                choice(Repair(sentence="free", space=Space(quota=MIB))),
                answers(may_be_empty=False),
            ],
            "a repair is refused": [
                choice(Repair(sentence="mend")),
                answers(may_be_empty=False, check_repair=[REFUSED]),
            ],
            "a replacement runs": [replacement_is(Chain.RUNNING, Phase.CLEANING)],
            "a replacement holds": [replacement_is(Chain.RUNNING, Phase.HELD)],
            "a replacement has ended": [replacement_is(Chain.CLOSED, Phase.CLEANING)],
            "a recovery is unfinished": [record(furthest=Phase.SWITCHING)],
            "another recovery runs": [record(workflow_id="other")],
        },
    ),
    *cases(
        "examine_repair",
        during(Phase.EXAMINING),
        planning,
        answers(advised_repair=Repair(sentence="mend"), check_next_action=[]),
        also={
            "there is nothing to repair": [answers(advised_repair=None)],
            "the client Pod does not start": [
                answers(observe=Named("observation", why_no_trial_client=REFUSED))
            ],
        },
    ),
]

CASES = [*WORKLOADS, *DATA, *MEMBERS, *LOGINS, *REPAIRS, *APPROVAL, *PLANS]

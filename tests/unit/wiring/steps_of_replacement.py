"""The cases of each step of a replacement, and of the janitor."""

import json
from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.etcd.removal import SentRemoval
from replace_etcd.kubernetes.cluster import (
    CLAIM,
    NODE,
    PDB,
    POD,
    STATEFUL_SET,
    VOLUME,
    CommandResult,
    Eviction,
)
from replace_etcd.kubernetes.edits.cordon import HOLDER_PREFIX, NODE_LOCK, RUN_PREFIX
from replace_etcd.kubernetes.edits.disruption_budget import INSTEAD_OF, TEMPORARY
from replace_etcd.kubernetes.edits.out_of_service import OUR_TAINT, TAINT_PREFIX
from replace_etcd.kubernetes.objects import Claim, Node, Pod, StatefulSet
from replace_etcd.kubernetes.pods.rehearsal_pod import rehearsal_pod_name
from replace_etcd.kubernetes.pods.utility_pod import RUN_LABEL
from replace_etcd.kubernetes.pods.wipe import NOT_FOUND, REFUSALS
from replace_etcd.kubernetes.pods.wrapper import Wrapper
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.data_volume import EmptyDir, HostPath
from replace_etcd.models.errors import (
    CannotStart,
    ClusterError,
    Forbidden,
    NotSent,
    NotStarted,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    Recovered,
    Unreachable,
)
from replace_etcd.models.failure import Failure
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup, Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import MemberAdded, UtilityPodReady
from replace_etcd.models.target import OtherMember
from replace_etcd.temporal.runs import Chain
from tests.support.scripted.script import TARGET
from tests.support.scripted.scripted_recovery import KEPT
from tests.unit.wiring.memory_cluster import NOW, merged
from tests.unit.wiring.situations import (
    ALL_DOWN,
    BUDGET,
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
    held,
    lease_renewed,
    new_pod,
    node_is,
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
    endless,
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
    tools,
)

NODE_2, UTILITY, LEARNER_POD = TARGET.node, "etcd-utility-1", f"{REPLICA}-learner"
BACKUP = Backup(manifest={"metadata": {"name": TARGET.pdb, "annotations": {"team": "a"}}, "spec": BUDGET})
OTHER = OtherMember(
    replica=LAST,
    pod_uid="uid-2",
    member_id="c2",
    member_name=LAST,
    peer_urls=SURVIVORS[1].peer_urls,
    client_urls=[],
    keeps_old_data=False,
)
DATA = {"name": "data", "persistentVolumeClaim": {"claimName": TARGET.claim}}
READY = UtilityPodReady(uid="uid-utility", member_inode="7")
FORBIDDEN = Forbidden(403, "Forbidden", "it is forbidden")
WRAPPER = Wrapper(Named("programs"), REPLICA, [], "b1")
CHANGES = {
    **dict.fromkeys(f"NextVolume.{name}" for name in ("pass_on", "borrow_reserved", "delete_pod")),
    "NextVolume.discard": ["pv-next"],
    "NewMember.add": MemberAdded(member_id="b2", members=[]),
    "Drain.run": ["app"],
    "fill_member_id_file": None,
}
READS = {
    "recheck_before_change": [],
    "must_be_wipeable": None,
    "until_safe_to_stop": None,
    "must_keep_quorum": None,
    "ensure_flag_copy": None,
    "release_flag_copy": None,
    "release_from_gone_holders": [],
    "seconds_to_watch": 5.0,
    "absence_on_worker": ("", ""),
    "why_not_in_pod": "",
    "removal.is_lost": False,
    "observe_outcome": lambda _world, _etcd, _target, missing_in, _seconds: HEALTHY.model_copy(
        update={"missing": missing_in(ALL_DOWN)}
    ),
    "ContainerTrials.of": READY,
    "Learner.own_pod": Pod({"metadata": {"name": "its own pod"}}),
}


def during(phase):
    def given(world):
        world.target = TARGET
        three_members(world)
        world.shared |= READS | CHANGES
        world.changing |= CHANGES.keys()
        fence(phase=phase)(world)
        digest = template_digest(StatefulSet(world.cluster.objects[STATEFUL_SET.kind, ETCD]), TARGET.flag)
        target(template_digest=digest)(world)

    return given


def reached(phase):
    return both(fence(furthest=phase), record(furthest=phase))


def our_pod(name, uid, run="run"):
    return put(
        POD,
        name,
        metadata={"uid": uid, "labels": {RUN_LABEL: run}},
        spec={"nodeName": NODE_2, "volumes": [DATA], "containers": []},
    )


async def log_of_b2(_world, _cluster, _namespace, _pod, _container, _command, sink, **_):
    await sink(b"\x08\xb2\x01\x10")
    return DONE


def alarms(*kinds, of="b1"):
    return [Alarm(member_id=of, alarm=kind) for kind in kinds]


edited = stateful_set(template=template("existing"), updateStrategy=ON_DELETE)
halted = stateful_set(updateStrategy=ON_DELETE)
cordoned = put(
    NODE,
    NODE_2,
    metadata={"annotations": {HOLDER_PREFIX + NAMESPACE: "cordoned"}},
    spec={"unschedulable": True},
)
locked = annotated(NODE, NODE_2, {NODE_LOCK: NAMESPACE, RUN_PREFIX + NAMESPACE: "run"})
tainted = put(
    NODE,
    NODE_2,
    metadata={"annotations": {TAINT_PREFIX + NAMESPACE: "off"}},
    spec={"taints": [OUR_TAINT.json]},
)
strict = put(
    PDB,
    TARGET.pdb,
    metadata={"annotations": {TEMPORARY: "workflow", INSTEAD_OF: json.dumps(BUDGET)}},
    spec={"minAvailable": None, "maxUnavailable": 0},
)
removed, rejoined = members(*SURVIVORS), members(*SURVIVORS, NEW)
pending = new_pod(node=None)
utility = our_pod(UTILITY, "uid-utility")
in_place = target(in_place=True, learner_pod_comes_first=True)
resumed = fence(previous_run_ids=["earlier"])
was_reset = both(fence(run_id="reset"), record(run_id="reset"))
dead = both(
    node_is(False), lease_renewed("then"), target(node_ready=False, node_lease="then", volume_can_move=True)
)
confirmed = inputs(by="ann", reason="no power")
other_node = put(NODE, NODE_2, metadata={"uid": "uid-other"})
other_stateful_set = put(STATEFUL_SET, ETCD, metadata={"uid": "uid-other"})
on_host_path, in_empty_dir = (
    target(pod_volume=HostPath(path="/data")),
    target(pod_volume=EmptyDir(name="data")),
)
by_image = target(joins_by_itself=True)
new_member = inputs(new_member_id="b2", patience_seconds=600)
follows_a_removal = target(follows_earlier_removal=True)
by_hand = record(taken_by_hand="ann")
seen_long_ago = inputs(seen_to_fail_at=NOW - timedelta(days=999))

WIPE = [
    *cases(
        "clean_data_directory",
        during(Phase.CLEANING),
        edited,
        cordoned,
        pending,
        utility,
        removed,
        inputs(utility_uid="uid-utility", member_inode="7"),
        answers(wipe_command=["wipe"]),
        also={
            "the node was uncordoned": [put(NODE, NODE_2, spec={"unschedulable": None})],
            "the edit was reverted": [stateful_set(template=template(), updateStrategy=ROLLING)],
            "the history is kept": [
                inputs(keeps_history=True),
                target(data_path="etcd"),
                answers(parse_listing=Named("listing"), with_data=[KEPT]),
            ],
            "somebody's member has no data yet": [
                members(*SURVIVORS, UNSTARTED),
                target(added_member_id="b2", log_path="wal"),
                answers({"cluster.stream": DONE}),
            ],
            "in place": [in_place, new_pod(), held(), answers({"gate.is_unused": True})],
            "the script refuses": [answers({"cluster.execute": CommandResult("", "no", min(REFUSALS))})],
            "the script fails": [answers({"cluster.execute": FAILED})],
        },
        refused={
            "the member is listed": [members(*SURVIVORS, OLD)],
            "its successor is listed": [rejoined],
            "its successor runs in our Pod": [in_place, new_pod(), held(), rejoined],
            "somebody's member has data": [
                members(*SURVIVORS, UNSTARTED),
                target(added_member_id="b2"),
                answers({"cluster.stream": log_of_b2}),
            ],
            "the log cannot be read": [
                members(*SURVIVORS, UNSTARTED),
                target(added_member_id="b2"),
                answers({"cluster.stream": FAILED}),
            ],
            "a pod uses the volume": [new_pod()],
            "a terminating pod uses the volume": [new_pod(), terminating(POD, REPLICA)],
            "a pod of another namespace uses the hostPath": [
                on_host_path,
                put(
                    POD,
                    "app",
                    metadata={"namespace": "other"},
                    spec={
                        "nodeName": NODE_2,
                        "volumes": [{"name": "data", "hostPath": {"path": "/data"}}],
                        "containers": template()["spec"]["containers"],
                    },
                ),
            ],
            "the utility Pod is gone": [gone(POD, UTILITY)],
            "a reset has forgotten the new member": [
                was_reset,
                rejoined,
                gone(POD, UTILITY),
                put(NODE, NODE_2, spec={"unschedulable": None}),
            ],
            "the stopped pod was released": [in_place],
            "our Pod has run the member": [in_place, new_pod(), held(), answers({"gate.is_unused": False})],
        },
    ),
    *cases(
        "delete_old_data",
        during(Phase.VERIFYING),
        also={
            "there is none": [
                answers(
                    {
                        "cluster.execute": CommandResult("", "", NOT_FOUND),
                        "trial_pod.delete_left_over": None,
                        "trial_pod.trial_pod": Named("manifest"),
                        "trial_pod.started": lambda *_: nullcontext(
                            Pod({"metadata": {"name": "second", "namespace": NAMESPACE}})
                        ),
                        "trial_pod.must_run": None,
                    }
                )
            ],
            "only etcd's container could, and fails": [
                answers({"cluster.execute": FAILED}),
                target(claim_is_exclusive=True),
            ],
            "the pod has no node": [pending],
            "too many attempts": [attempt(6)],
        },
    ),
]

MEMBERS = [
    *cases(
        "remove_member",
        during(Phase.SNAPSHOTTING),
        inputs(snapshot=SNAPSHOT),
        also={
            "it has raised an alarm": [answers(recheck_before_change=alarms("NOSPACE"))],
            "it moves on request": [target(moves_on_request=True)],
            "it moves with an alarm": [
                target(moves_on_request=True),
                answers(recheck_before_change=alarms("NOSPACE")),
            ],
            "its pod still runs": [on_host_path],
            "a retry": [attempt(2)],
            "a retry after the command": [
                attempt(2),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers(absence_on_worker=("it is gone", "it may be gone")),
            ],
            "it is removed already": [
                attempt(2),
                removed,
                answers(
                    {"Survivors.alarms": alarms("NOSPACE")},
                    absence_on_worker=("it is gone", "it may be gone"),
                ),
            ],
            "somebody has removed it during the checks": [
                removed,
                answers(recheck_before_change=PreconditionFailed("not listed")),
            ],
            "an earlier removal is lost": [
                resumed,
                record(phase=Phase.HELD, furthest=Phase.REMOVING),
                answers({"removal.is_lost": True}),
            ],
            "the command does not start": [answers({"Survivors.run_in_any": NotStarted("no exec")})],
            "the command is not sent": [
                follows_a_removal,
                answers({"Survivors.run_in_any": NotSent("no connection")}),
            ],
            "a second command does not start": [
                attempt(2),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers({"Survivors.run_in_any": NotStarted("no exec")}),
            ],
            "the command gives no answer": [answers({"Survivors.run_in_any": OutcomeUnknown("no answer")})],
            "a retaken snapshot is on another worker": [
                inputs(is_snapshot_retaken=True),
                answers(absence_on_worker=("", "it may be gone")),
            ],
        },
        refused={
            "it answers again": [answers({"Survivors.must_be_silent": Recovered("it answers")})],
            "a survivor is away": [answers(recheck_before_change=NotYet("no answer"))],
            "a check fails after the command": [
                attempt(2),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers(must_be_wipeable=PreconditionFailed("no")),
            ],
            "an earlier removal may be applied": [resumed, record(phase=Phase.HELD, furthest=Phase.REMOVING)],
            "the snapshot is gone": [answers(absence_on_worker=("it is gone", ""))],
            "the snapshot may be gone": [answers(absence_on_worker=("", "it may be gone"))],
            "the snapshot has left the Pod": [answers(why_not_in_pod="the Pod is gone")],
            "it has a successor": [attempt(2), rejoined],
            "the image has replaced it": [attempt(2), rejoined, by_image],
            "the image has replaced it after the command": [
                attempt(2),
                rejoined,
                by_image,
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
            ],
            "the record is gone": [no_record],
            "the record is gone at a retry": [no_record, attempt(2)],
            "the record is gone in a resumed run": [no_record, resumed],
        },
    ),
    *cases(
        "disarm_alarm_of_removed_member",
        during(Phase.CLEANING),
        removed,
        answers({"Survivors.alarms": alarms("NOSPACE")}),
        also={
            "there is none": [answers({"Survivors.alarms": []})],
            "the survivors agree": [
                answers({"Survivors.alarms": alarms("CORRUPT")}, compare_hashes=Named("", difference=""))
            ],
            "etcd refuses": [answers({"Survivors.run_in_any": FAILED})],
        },
        refused={
            "the survivors differ": [
                answers(
                    {"Survivors.alarms": alarms("CORRUPT")},
                    compare_hashes=Named("", difference="hashes differ"),
                )
            ],
            "a survivor has one, too": [
                answers({"Survivors.alarms": [*alarms("NOSPACE"), *alarms("NOSPACE", of="a0")]})
            ],
            "CORRUPT is raised meanwhile": [answers({"Survivors.alarms": InTurn([], alarms("CORRUPT"))})],
        },
    ),
    *cases(
        "settle_removal",
        during(Phase.REMOVING),
        removed,
        also={
            "it is still listed": [members(*SURVIVORS, OLD)],
            "it is lost": [answers({"removal.is_lost": True})],
            "it was never sent": [record(phase=Phase.SNAPSHOTTING, furthest=Phase.SNAPSHOTTING)],
            "only an earlier one was applied": [
                follows_a_removal,
                record(furthest=Phase.REJOINING),
                answers({"removal.is_lost": True}),
            ],
            "a second one was applied": [follows_a_removal],
            "the survivors cannot be asked": [answers({"removal.is_lost": NotSent("no connection")})],
        },
    ),
    *cases(
        "recall_what_was_begun",
        during(Phase.ROLLING_BACK),
        record(furthest=Phase.DRAINING),
        also={
            "the survivors show a removal": [removed],
            "the record shows a removal": [record(furthest=Phase.CLEANING)],
            "a removal was sent": [record(furthest=Phase.REMOVING)],
            "a removal was sent and applied": [record(furthest=Phase.REMOVING), removed],
            "no record, and no edit": [no_record],
            "no record, but the edit": [
                no_record,
                edited,
                answers({"removal.determine_outcome": SentRemoval.UNKNOWN}),
            ],
        },
    ),
    *cases(
        "add_member",
        during(Phase.ADDING),
        edited,
        cordoned,
        removed,
        also={
            "as a voter": [target(join_as_learner=False)],
            "the node was uncordoned": [
                put(NODE, NODE_2, spec={"unschedulable": None}),
                answers({"NewMember.add": lambda _world, _new, find, before, **_: add_after(find, before)}),
            ],
            "by the image": [
                by_image,
                locked,
                pending,
                answers(
                    wait_for_image=MemberAdded(member_id="b2", members=[]), delete_pod_without_existing=None
                ),
            ],
        },
    ),
    *cases(
        "promote_member",
        during(Phase.REJOINING),
        edited,
        new_member,
        answers(
            {"NewMember.promote_when_it_answers": True, "NewMember.promote": True},
            with_diagnosis=lambda _world, reached, *_, **__: reached,
        ),
        also={
            "it is not in sync at once": [answers({"NewMember.promote_when_it_answers": False})],
            "it has joined as a voter": [target(join_as_learner=False)],
            "its pod does not start": [pending],
        },
    ),
    *cases(
        "wait_for_voter",
        during(Phase.REJOINING),
        edited,
        new_pod(),
        new_member,
        answers(serving_members=[*SURVIVORS, NEW], with_diagnosis=lambda _world, reached, *_: reached),
        also={
            "it does not serve": [answers(serving_members=[])],
            "its pod is not Ready": [pending],
            "its pod has the original flag": [stateful_set(template=template()), new_pod(), edited],
            "in place": [in_place, stateful_set(template=template()), new_pod()],
        },
    ),
]


async def add_after(find, before):
    successor, _ = await find()
    await before()
    return MemberAdded(member_id=successor.id if successor else "b2", members=[])


BUDGETS = [
    *cases(
        "back_up_pod_disruption_budget",
        during(Phase.PROTECTING),
        also={
            "an earlier run has made it strict": [strict, record(backup=BACKUP)],
            "an earlier run has deleted it": [gone(PDB, TARGET.pdb), record(backup=BACKUP)],
            "there is none": [gone(PDB, TARGET.pdb), target(pdb_uid=None)],
        },
        refused={"it was created again": [put(PDB, TARGET.pdb, metadata={"uid": "uid-other"})]},
    ),
    *cases(
        "delete_pod_disruption_budget",
        during(Phase.DRAINING),
        inputs(backup=BACKUP),
        also={"the last probe is old": [seen_long_ago], "it is gone": [seen_long_ago, gone(PDB, TARGET.pdb)]},
        refused={"it has changed": [put(PDB, TARGET.pdb, spec={"minAvailable": 1})]},
    ),
    *cases(
        "protect_survivors",
        during(Phase.DRAINING),
        inputs(backup=BACKUP),
        also={
            "it is deleted": [gone(PDB, TARGET.pdb)],
            "there was none": [gone(PDB, TARGET.pdb), inputs(backup=Backup())],
            "somebody has changed it": [put(PDB, TARGET.pdb, spec={"minAvailable": 1})],
            "a controller keeps it": [target(is_reconciled=True)],
        },
    ),
    *cases(
        "restore_pod_disruption_budget",
        during(Phase.ROLLING_BACK),
        strict,
        inputs(backup=BACKUP),
        also={
            "after the replacement": [fence(phase=Phase.RESTORING)],
            "somebody has annotated it": [annotated(PDB, TARGET.pdb, {"ticket": "7"})],
            "somebody has relaxed it": [put(PDB, TARGET.pdb, spec={"maxUnavailable": 1})],
            "it is deleted": [gone(PDB, TARGET.pdb)],
            "its owner is deleted, too": [
                gone(PDB, TARGET.pdb),
                inputs(
                    backup=Backup(
                        manifest=merged(
                            BACKUP.manifest,
                            {
                                "metadata": {
                                    "ownerReferences": [
                                        {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "1"}
                                    ]
                                }
                            },
                        )
                    )
                ),
            ],
            "only the record has the backup": [
                inputs(backup=Backup()),
                record(backup=BACKUP),
                gone(PDB, TARGET.pdb),
            ],
            "only its annotation has the backup": [inputs(backup=Backup()), fence(phase=Phase.RESTORING)],
            "there was none": [inputs(backup=Backup()), record(backup=Backup())],
            "there was none, as usual for the product": [
                inputs(backup=Backup()),
                record(backup=Backup()),
                settings(stateful_set="other"),
            ],
            "there was none, and somebody has relaxed ours": [
                inputs(backup=Backup()),
                record(backup=Backup()),
                put(PDB, TARGET.pdb, spec={"maxUnavailable": 1}),
            ],
            "a voter is missing": [
                fence(phase=Phase.HELD),
                reached(Phase.REJOINING),
                members(*SURVIVORS, LEARNER),
                gone(PDB, TARGET.pdb),
            ],
            "the survivors do not answer": [
                fence(phase=Phase.HELD),
                reached(Phase.REJOINING),
                answers({"Survivors.members": NotYet("no answer")}),
            ],
            "the new member votes": [fence(phase=Phase.HELD), reached(Phase.REJOINING), rejoined],
            "the namespace is gone": [
                no_record,
                answers({"cluster.create": ClusterError(404, "NotFound", "no namespace")}),
            ],
        },
    ),
]

PARTITION = {"type": "RollingUpdate", "rollingUpdate": {"partition": 3}}
TEMPLATE = [
    *cases(
        "join_existing_on_delete",
        during(Phase.PROTECTING),
        with_service,
        also={
            "the Service is forbidden": [answers({"headless_service.publish_all_pods": FORBIDDEN})],
            "the Service is forbidden after the removal": [
                target(is_removed=True),
                answers({"headless_service.publish_all_pods": FORBIDDEN}),
            ],
        },
        refused={
            "it was created again": [other_stateful_set],
            "somebody edits it": [stateful_set(updateStrategy=PARTITION)],
        },
    ),
    *cases("restore_initial_cluster_state", during(Phase.RESTORING), edited),
    *cases(
        "restore_update_strategy",
        during(Phase.RESTORING),
        halted,
        widened,
        also={
            "a pod would restart": [edited, new_pod(), stateful_set(template=template())],
            "the controller is behind": [put(STATEFUL_SET, ETCD, metadata={"generation": 2})],
        },
    ),
    *cases(
        "restore_flag_and_strategy",
        during(Phase.ROLLING_BACK),
        edited,
        widened,
        also={
            "nothing is edited": [stateful_set(template=template(), updateStrategy=ROLLING)],
            "a survivor has restarted": [new_pod(0)],
            "somebody has set a strategy": [stateful_set(updateStrategy=PARTITION)],
            "somebody has set the flag": [stateful_set(template=template("other"))],
            "the StatefulSet is deleted": [gone(STATEFUL_SET, ETCD)],
            "the Service is forbidden": [answers({"headless_service.restore_headless_service": FORBIDDEN})],
            "the Service cannot be reached": [
                attempt(4),
                answers({"headless_service.restore_headless_service": Unreachable("no route")}),
            ],
            "the Service still cannot be reached": [
                attempt(5),
                answers({"headless_service.restore_headless_service": Unreachable("no route")}),
            ],
        },
    ),
    *cases("note_hold", during(Phase.HELD), inputs(reason="it went wrong")),
    *cases(
        "stand_guard",
        during(Phase.HELD),
        reached(Phase.CLEANING),
        also={
            "no member is removed": [reached(Phase.DRAINING)],
            "in place": [in_place],
            "the flag is restored": [reached(Phase.RESTORING), halted],
            "the strategy is restored": [reached(Phase.RESTORING)],
        },
    ),
    *cases(
        "restart_replaced_pod",
        during(Phase.RESTORING),
        edited,
        new_pod(),
        stateful_set(template=template()),
        locked,
        new_member,
        also={
            "the flag is the template's own": [edited],
            "a survivor has the flag from this run": [edited, new_pod(0), stateful_set(template=template())],
            "a survivor has the flag from before": [
                edited,
                new_pod(0, metadata={"creationTimestamp": "2020-01-01T00:00:00Z"}),
                stateful_set(template=template()),
            ],
            "a survivor is down": [
                answers(
                    {
                        "prepare_stop": NotYet("one is down"),
                        "VotersOfQuorum.wait": lambda _world, voters, _: (
                            setattr(voters, "etcd", ONE_DOWN) or ONE_DOWN
                        ),
                    }
                )
            ],
            "the guard objects once": [answers(prepare_stop=InTurn(NotYet("not yet"), ""))],
            "the new pod could not start": [answers(prepare_stop=CannotStart("no room"))],
            "somebody's template could not start": [
                target(template_digest="other"),
                answers(prepare_stop=CannotStart("no room")),
            ],
            "on a hostPath": [on_host_path],
            "in an emptyDir": [in_empty_dir],
        },
    ),
    *cases(
        "replace_pod_with_wrong_flag",
        during(Phase.ROLLING_BACK),
        edited,
        pending,
        stateful_set(template=template()),
        cordoned,
        also={
            "it has the original flag": [pending],
            "the flag was existing before": [
                target(flag=TARGET.flag.model_copy(update={"original": TARGET.flag.existing}))
            ],
            "without a claim": [on_host_path],
            "the StatefulSet is deleted": [gone(STATEFUL_SET, ETCD)],
            "the StatefulSet is scaled down": [stateful_set(replicas=1)],
            "somebody has set the flag": [stateful_set(template=template("other"))],
            "its member serves": [answers({"Survivors.may_serve": True})],
            "its member serves, and is needed": [
                answers({"Survivors.may_serve": True, "prepare_stop": NotYet("one is down")})
            ],
            "its claim is being deleted": [terminating(CLAIM, TARGET.claim)],
            "no pod is created": [no_controllers],
        },
    ),
    *cases(
        "stop_rollouts",
        during(Phase.PROTECTING),
        on_host_path,
        with_service,
        refused={"somebody edits it": [stateful_set(updateStrategy=PARTITION)]},
    ),
    *cases(
        "recreate_failed_pod",
        during(Phase.CLEANING),
        on_host_path,
        edited,
        cordoned,
        removed,
        also={
            "the node was uncordoned": [put(NODE, NODE_2, spec={"unschedulable": None})],
            "it is created already": [
                new_pod(node=None, spec={"nodeSelector": {"kubernetes.io/hostname": NODE_2}})
            ],
        },
        refused={
            "the member is listed": [members(*SURVIVORS, OLD)],
            "it may be joining": [members(*SURVIVORS, UNSTARTED), target(added_member_id="b2"), new_pod()],
        },
    ),
    *cases(
        "adopt_replaced_pod",
        during(Phase.RESTORING),
        in_empty_dir,
        edited,
        new_pod(),
        stateful_set(template=template()),
        also={"somebody has changed the template": [stateful_set(template=template(image="other"))]},
    ),
]

NODES = [
    *cases(
        "take_node",
        during(Phase.WAITING_FOR_NODE),
        also={
            "a retry after the removal": [attempt(2), reached(Phase.CLEANING), edited],
            "the node was created again": [other_node],
        },
        refused={"another run has it": [annotated(NODE, NODE_2, {NODE_LOCK: "other"})]},
    ),
    *cases(
        "cordon_node",
        during(Phase.DRAINING),
        also={
            "the plan has adopted a cordon": [
                put(NODE, NODE_2, spec={"unschedulable": True}),
                target(cordon_is_ours=True),
            ]
        },
        refused={
            "somebody has cordoned it": [put(NODE, NODE_2, spec={"unschedulable": True})],
            "it was created again": [other_node],
        },
    ),
    *cases(
        "uncordon_node",
        during(Phase.ROLLING_BACK),
        cordoned,
        locked,
        also={
            "for the new member": [fence(phase=Phase.ADDING), inputs(keeps_it=True), edited, pending],
            "the pod was created during a revert": [fence(phase=Phase.ADDING), pending, edited],
            "another run has cordoned it, too": [
                annotated(NODE, NODE_2, {HOLDER_PREFIX + "other": "cordoned"})
            ],
            "an earlier run has cordoned another node": [
                resumed,
                put(
                    NODE,
                    "node-3",
                    metadata={"annotations": {HOLDER_PREFIX + NAMESPACE: "cordoned"}},
                    spec={"unschedulable": True},
                ),
            ],
            "it is only tainted": [annotated(NODE, NODE_2, {HOLDER_PREFIX + NAMESPACE: None}), tainted],
            "it was created again": [other_node],
        },
    ),
    *cases(
        "watch_failed_member",
        during(Phase.DRAINING),
        also={
            "it has failed for long": [answers(seconds_to_watch=1.0)],
            "its data is wrong": [target(is_proved_wrong=True)],
        },
    ),
    *cases(
        "evict_failed_pod",
        during(Phase.DRAINING),
        cordoned,
        also={
            "it was watched just now": [answers(seen_just_now=True, last_probe=1.2), seen_long_ago],
            "a controller keeps the budget": [target(is_reconciled=True)],
            "it is gone already": [pending],
            **{
                f"the strict budget refuses, {why}": [
                    given,
                    answers({"cluster.evict": Eviction(admitted=False, status=429, reason="no")}),
                ]
                for why, given in {
                    "as planned": inputs(is_budget_strict=True),
                    "after the removal": target(is_removed=True),
                    "after an earlier removal": follows_a_removal,
                }.items()
            },
        },
        refused={
            "the original budget refuses": [
                answers({"cluster.evict": Eviction(admitted=False, status=429, reason="no")})
            ]
        },
    ),
    *cases(
        "drain_node", during(Phase.DRAINING), inputs(delete_emptydir_data=True, force=False, skip_uids=[])
    ),
    *cases(
        "wait_until_failed_pod_is_gone",
        during(Phase.DRAINING),
        pending,
        refused={"its successor has a node": [new_pod()], "it stays": [new_pod(uid="uid-1")]},
    ),
    *cases(
        "taint_dead_node",
        during(Phase.PROTECTING),
        dead,
        confirmed,
        also={"it was deleted": [gone(NODE, NODE_2)]},
        refused={
            "it is Ready": [node_is(True)],
            "it has renewed its Lease": [lease_renewed("now")],
            "it was created again": [other_node],
        },
    ),
    *cases(
        "delete_pod_of_dead_node",
        during(Phase.PROTECTING),
        dead,
        confirmed,
        also={
            "its volume stays behind": [target(volume_can_move=False, volume_to_leave="pv-1")],
            "in place": [in_place],
            "it has a successor": [new_pod(node="node-3")],
        },
        refused={
            "the node is Ready": [node_is(True)],
            "the node has renewed its Lease": [lease_renewed("now")],
            "the node was created again": [other_node],
            "its volume cannot move": [target(volume_can_move=False)],
        },
    ),
    *cases(
        "wait_for_moved_pod",
        during(Phase.PROTECTING),
        dead,
        tainted,
        new_pod(node="node-3"),
        also={"it does not start": [pending], "the node answers first": [pending, node_is(True)]},
    ),
    *cases(
        "release_volume_claim",
        during(Phase.CLEANING),
        edited,
        removed,
        locked,
        target(volume_to_leave="pv-1", trial_claim="next"),
        put(VOLUME, "pv-1", spec={"persistentVolumeReclaimPolicy": "Delete"}),
        also={
            "the old claim is deleted": [gone(CLAIM, TARGET.claim), pending],
            "the pod has its new claim": [put(CLAIM, TARGET.claim, metadata={"uid": "uid-new"}), new_pod()],
            "a bad disk keeps the stopped pod": [held()],
        },
        refused={
            "the member is listed": [members(*SURVIVORS, OLD)],
            "its script has added a member": [rejoined],
        },
    ),
    *cases(
        "try_new_volume",
        during(Phase.DRAINING),
        in_place,
        target(volume_to_leave="pv-1", trial_claim="next"),
        put(VOLUME, "pv-next", spec={"claimRef": {"uid": "uid-next"}}),
        answers(
            {
                "NextVolume.claim": Claim(
                    {"metadata": {"name": "next", "uid": "uid-next"}, "spec": {"volumeName": "pv-next"}}
                ),
                "NextVolume.pod": None,
                "NextVolume.create": lambda _world, _trial, _kind, manifest: manifest,
                "lifecycle.until": Pod({"metadata": {"name": "trial"}, "spec": {"nodeName": "node-4"}}),
                "Rehearsal.wrapper": Named("wrapper"),
                "Rehearsal.beside_member": None,
            },
            has_started=True,
            places_for=[Node({"metadata": {"name": "node-4"}}), Node({"metadata": {"name": "node-5"}})],
            try_volume=READY.model_copy(update={"member_inode": ""}),
            try_images=[],
        ),
        also={
            "the runbook's cordon would not suffice": [target(in_place=False)],
            "the volume has data": [answers(try_volume=READY)],
            "the volume is not usable": [
                answers(
                    try_volume=UtilityPodReady(uid="", checks=[Check.refuse("room", "full", "expand it")])
                )
            ],
            "the template does not start": [answers(try_images=["no image"])],
            "an earlier trial has lost its volume": [gone(VOLUME, "pv-next")],
        },
        refused={"no node has room": [answers(places_for=[])]},
    ),
    *cases("discard_new_volume", during(Phase.ROLLING_BACK), target(trial_claim="next")),
    *cases(
        "move_leadership",
        during(Phase.SNAPSHOTTING),
        answers({"Survivors.status_by_any": status("a0", leader_id="b1"), "Survivors.run": DONE}),
        also={
            "another member leads": [answers({"Survivors.status_by_any": status("a0")})],
            "etcd refuses": [answers({"Survivors.run": FAILED})],
        },
    ),
]

GATED = Pod(
    {
        "metadata": {"name": LEARNER_POD, "namespace": NAMESPACE, "labels": {RUN_LABEL: "run"}},
        "spec": {"containers": []},
    }
)
OUR_PODS = [
    *cases(
        "create_utility_pod",
        during(Phase.DRAINING),
        answers(
            {"lifecycle.until_started": None, "ContainerTrials.credentials": None},
            utility_pod=GATED.with_metadata({"name": UTILITY}),
        ),
        also={
            "a retry": [attempt(2), utility],
            "an earlier run has left one": [resumed, our_pod(UTILITY, "uid-utility", "earlier")],
            "the volume has the only copy of some writes": [
                answers({"ContainerTrials.of": READY.model_copy(update={"keeps_history": True})})
            ],
        },
        refused={
            "somebody's pod has the name": [attempt(2), our_pod(UTILITY, "uid-utility", "other")],
            "ours mounts another volume": [attempt(2), utility, put(POD, UTILITY, spec={"volumes": []})],
        },
    ),
    *cases("delete_utility_pod", during(Phase.CLEANING), utility),
    *cases(
        "delete_learner_pod",
        during(Phase.ROLLING_BACK),
        in_place,
        our_pod(LEARNER_POD, "uid-learner"),
        also={"during a rehearsal": [our_pod(rehearsal_pod_name(REPLICA), "uid-rehearsal")]},
    ),
    *cases(
        "create_learner_pod",
        during(Phase.DRAINING),
        in_place,
        held(),
        settings(snapshot_dir="/snapshots"),
        answers(
            {
                "Rehearsal.wrapper": None,
                "Rehearsal.in_place_of": None,
                "ContainerTrials.credentials": None,
                "gated_pod.GatedPod": Named("", manifests=lambda: [GATED]),
                "lifecycle.until": GATED,
                "gate.containers_past_the_gate": [],
                "gate.end_of_utility_container": None,
                "gate.failed_containers": [],
                "gate.is_unused": True,
                "SnapshotInPod.begin_early": None,
            },
            missing_tools=[],
            differences_from_own_pod=[],
            must_reach_survivors=None,
        ),
        also={
            "with a start script and another member": [
                target(other_members=[OTHER]),
                held(LAST),
                answers(
                    {"Rehearsal.wrapper": WRAPPER}, with_own_volume=lambda _world, _tools, planned: planned
                ),
            ],
            "a retry": [attempt(2), our_pod(LEARNER_POD, "uid-learner")],
            "the Pod was used": [
                target(is_removed=True),
                removed,
                our_pod(LEARNER_POD, "uid-learner"),
                answers(
                    {
                        "gate.is_unused": False,
                        "Learner.delete": lambda world, _: gone(POD, LEARNER_POD)(world),
                    }
                ),
            ],
            "the runbook has left a Pod": [utility, target(stray_utility_uid="uid-utility")],
            "the image lacks a tool": [answers(missing_tools=["find"])],
            "the Pod differs": [answers(differences_from_own_pod=["another sidecar"])],
            "the gate does not stop etcd": [answers({"gate.containers_past_the_gate": [ETCD]})],
            "a container fails": [answers({"gate.failed_containers": ["init"]})],
            "the Pod is not scheduled": [answers({"lifecycle.until": NotYet("no room")})],
            "the volume has the only copy of some writes": [
                answers({"ContainerTrials.of": READY.model_copy(update={"keeps_history": True})})
            ],
        },
        refused={
            "the failed pod was released": [new_pod()],
            "it was released after the removal": [new_pod(), target(is_removed=True)],
            "the other pod was released": [
                target(other_members=[OTHER]),
                answers(
                    {"Rehearsal.wrapper": WRAPPER}, with_own_volume=lambda _world, _tools, planned: planned
                ),
            ],
            "the new member runs in the Pod": [
                target(is_removed=True),
                rejoined,
                our_pod(LEARNER_POD, "uid-learner"),
                answers({"gate.is_unused": False}),
            ],
        },
    ),
    *cases(
        "hold_failed_pod",
        during(Phase.DRAINING),
        in_place,
        also={
            "with a Service, and another member": [with_service, target(other_members=[OTHER])],
            "the member is removed": [
                target(is_removed=True, learner_pod_comes_first=False),
                removed,
                new_pod(),
            ],
        },
        refused={
            "it was created again": [new_pod()],
            "it has added a member": [target(is_removed=True), rejoined],
        },
    ),
    *cases(
        "remove_other_members",
        during(Phase.CLEANING),
        in_place,
        target(other_members=[OTHER]),
        held(LAST),
        removed,
        also={"it is removed already": [members(SURVIVORS[0])]},
        refused={"its pod was released": [new_pod(2)]},
    ),
    *cases(
        "run_learner",
        during(Phase.REJOINING),
        in_place,
        new_member,
        target(has_start_scripts=True),
        answers(becomes_voter=becomes_voter),
    ),
    *cases(
        "hand_over_member",
        during(Phase.REJOINING),
        in_place,
        rejoined,
        also={
            "only if begun, and it is": [inputs(only_if_begun=True), answers({"Learner.runs": False})],
            "only if begun, and our Pod runs": [inputs(only_if_begun=True), answers({"Learner.runs": True})],
            "only if begun, and it is a learner": [
                inputs(only_if_begun=True),
                members(*SURVIVORS, LEARNER),
                answers({"Learner.runs": False}),
            ],
            "only if begun, and the old member is listed": [
                inputs(only_if_begun=True),
                members(*SURVIVORS, OLD),
                answers({"Learner.runs": False}),
            ],
        },
    ),
    *cases("restore_service", during(Phase.REJOINING), in_place, widened),
    *cases(
        "release_failed_pod",
        during(Phase.ROLLING_BACK),
        in_place,
        widened,
        held(),
        held(LAST),
        target(other_members=[OTHER], revisions={FIRST: "abc"}),
        also={
            "its script deletes data without peers": [
                target(has_start_scripts=True),
                answers(may_be_on=True),
            ],
            "its script would delete its data now": [
                target(has_start_scripts=True),
                answers(
                    {"Survivors.must_be_healthy": NotYet("one is down")},
                    may_be_on=True,
                    remedy_to_turn_off=Remedy.of("turn it off"),
                ),
            ],
            "its script keeps the data": [target(has_start_scripts=True)],
        },
    ),
    *cases(
        "let_go_of_deleted_etcd",
        during(Phase.ROLLING_BACK),
        answers(find_deleted=[Named("etcd", stopped=[REPLICA], why="it is deleted")], let_go=None),
    ),
    *cases(
        "look_after_etcd",
        during(Phase.DRAINING),
        in_place,
        gone(POD, LAST),
        answers(why_deleted=InTurn("", "it is deleted")),
        also={
            "a person has taken over": [answers(readable_record=Named("", target=None, taken_by_hand="ann"))],
            "no pod is lost": [new_pod(2), held()],
        },
    ),
    *cases(
        "let_survivors_start",
        during(Phase.DRAINING),
        cordoned,
        also={
            "a survivor waits": [new_pod(0, node=None), endless(20)],
            "the cordon is not ours": [
                new_pod(0, node=None),
                endless(20),
                annotated(NODE, NODE_2, {HOLDER_PREFIX + NAMESPACE: None}),
            ],
        },
    ),
]

of_earlier_run = record(
    first_run_id="earlier",
    run_id="earlier",
    furthest=Phase.ADDING,
    backup=BACKUP,
    new_member_id="b2",
    histories_to_keep=["b1"],
    until=NOW + timedelta(seconds=20),
)
interrupted = both(
    of_earlier_run,
    record(workflow_id="other"),
    run_is(Chain.CLOSED, "earlier"),
    inputs(from_first_run="earlier"),
)
HEALTH = ClusterHealth(
    {pod: status(each.id) for pod, each in zip(PODS, (SURVIVORS[0], NEW, SURVIVORS[1]), strict=True)},
    members=[*SURVIVORS, NEW],
    alarms=[],
    comparison="equal hashes",
)
DIFFERING = replace(HEALTH, difference="hashes differ", readings={FIRST: "1", LAST: "1", REPLICA: "2"})
RECORDS = [
    *cases(
        "claim_replacement_record",
        during(Phase.PROTECTING),
        no_record,
        also={
            "a retry": [record()],
            "it resumes a run": [resumed, of_earlier_run, answers({"ownership.wait_for_lease_end": None})],
        },
        refused={"another run has it": [of_earlier_run], "a person has it": [by_hand]},
    ),
    *cases(
        "close_replacement_record",
        during(Phase.HELD),
        inputs(outcome=Outcome.LEFT_INCOMPLETE, reason="abandoned"),
    ),
    *cases(
        "delete_replacement_record",
        during(Phase.VERIFYING),
        also={"in a rollback": [fence(phase=Phase.ROLLING_BACK)], "it is gone": [no_record]},
        refused={
            "a reset has forgotten changes": [
                was_reset,
                fence(phase=Phase.ROLLING_BACK, restores_all_changes=False),
            ]
        },
    ),
    *cases(
        "verify_replacement",
        during(Phase.VERIFYING),
        new_member,
        answers(read_health=HEALTH),
        also={
            "a survivor is down": [
                answers(
                    {"VotersOfQuorum.wait": ONE_DOWN},
                    read_health=InTurn(replace(HEALTH, statuses={}), HEALTH),
                )
            ]
        },
        refused={
            "the cordon is left": [cordoned],
            "the new member is removed": [answers(read_health=replace(HEALTH, members=[*SURVIVORS]))],
            "the hashes differ": [answers(read_health=DIFFERING), attempt(3)],
            "the hashes still differ": [answers(read_health=DIFFERING), attempt(4)],
            "a sample differs": [answers(read_health=replace(DIFFERING, has_different_sample=True))],
        },
    ),
    *cases(
        "take_over_record",
        during(Phase.ADDING),
        interrupted,
        answers(wait_for_lease_end=None),
        also={
            "a retry": [record(first_run_id="run", previous_run_ids=["earlier"])],
            "only the budget has the backup": [record(backup=None), strict],
            "on request, of an unknown run": [
                run_is(Chain.UNKNOWN, "earlier"),
                inputs(by_hand="it is lost"),
                record(outcome=Outcome.LEFT_INCOMPLETE),
            ],
            "nodes may not be read": [in_place, lambda world: world.cluster.forbidden.add(NODE.plural)],
        },
        refused={
            "its run is open": [run_is(Chain.RUNNING, "earlier"), inputs(by_hand="it is lost")],
            "its run is unknown": [run_is(Chain.UNKNOWN, "earlier")],
            "another run has taken it": [inputs(from_first_run="first")],
            "it has an outcome": [record(outcome=Outcome.LEFT_INCOMPLETE)],
            "it has no plan": [record(target=None)],
            "a person has it": [by_hand],
            "a person has taken it from us": [record(first_run_id="run"), by_hand],
            "it is gone": [no_record],
        },
    ),
    *cases(
        "find_interrupted_replacements",
        during(Phase.ADDING),
        interrupted,
        answers(find_deleted=[]),
        also={
            "a sweep": [inputs(user_cluster=None, with_recoveries=True), answers(complete_audit=None)],
            "its run is open": [run_is(Chain.RUNNING, "earlier")],
            "its run is stuck": [
                run_is(Chain.RUNNING, "earlier"),
                record(updated_at=NOW - timedelta(days=9)),
            ],
            "its run waits for a person": [
                run_is(Chain.RUNNING, "earlier"),
                record(updated_at=NOW - timedelta(days=9), phase=Phase.HELD),
            ],
            "its run has ended long ago": [record(updated_at=NOW - timedelta(days=9))],
            "its run was a janitor": [run_is(Chain.RUNNING, "earlier"), record(workflow_id="workflow")],
            "it has an outcome": [record(outcome=Outcome.LEFT_INCOMPLETE)],
            "a person has it": [by_hand],
        },
    ),
    *cases(
        "protect_stuck_replacement",
        during(Phase.DRAINING),
        inputs(why="no progress"),
        record(backup=BACKUP),
        gone(PDB, TARGET.pdb),
        also={
            "the budget exists": [put(PDB, TARGET.pdb, spec=BUDGET)],
            "there was none": [record(backup=Backup())],
        },
    ),
]


class ReceivedFile(nullcontext):
    """The snapshot on the worker, which has arrived with this size."""

    def __init__(self, world, path, size=2**20, is_valid=True):
        super().__init__(self)
        self.path = path
        self.checksum = Named("", size=size, is_valid=is_valid, sha256="0", appended="0")
        self.receive = world.noting("receive")["receive"]
        self.keep = lambda _: world.lines.append("keep the file")
        self.discard = lambda: world.lines.append("discard the file")
        self.read_part = lambda: None


def received(**checksum):
    return answers(SnapshotOnWorker=lambda world, *_, **__: ReceivedFile(world, SNAPSHOT.path, **checksum))


transfers = both(
    settings(snapshot_dir="/snapshots"),
    received(),
    answers(
        {
            "Transfers.turn": lambda *_: nullcontext(Named("transfer", directory="/snapshots", size=2**20)),
            "Transfers.reserve": None,
        },
        folder_for=Path("/snapshots"),
        host="worker",
    ),
)
copies_later = both(inputs(may_copy_later=True), tools(has_default_snapshot_dir=True))
SNAPSHOTS = [
    *cases(
        "take_snapshot",
        during(Phase.SNAPSHOTTING),
        utility,
        transfers,
        inputs(utility_uid="uid-utility"),
        answers(
            {
                "SnapshotInPod.choose": (TARGET.survivors[0], 2**20),
                "SnapshotInPod.clean_up": 2**30,
                "SnapshotInPod.reachable_url": "url",
                "SnapshotInPod.begin": None,
                "SnapshotInPod.finish": (2**20, True),
                "Survivors.run": DONE,
                "datetime": Named("", now=lambda _: NOW),
            },
            File=Named("file"),
            states_of=([Named("", revision=9)], ""),
            parse_count=7,
            why_pod_is_not_enough="",
            containers_with_snapshot=["utility"],
        ),
        also={
            "there is no directory": [settings(snapshot_dir=None)],
            "the copy can wait": [copies_later],
            "the copy could wait, but is required": [copies_later, inputs(required=True)],
            "the copy could wait, but the Pod is not enough": [
                copies_later,
                answers(why_pod_is_not_enough="a survivor shares its node"),
            ],
            "the copy could wait, but is not verified": [
                copies_later,
                answers({"SnapshotInPod.finish": (2**20, False)}),
            ],
            "somebody has named the directory": [inputs(may_copy_later=True)],
            "an earlier release does not copy later": [tools(has_default_snapshot_dir=True)],
        },
        refused={
            "there is no directory for a required snapshot": [
                settings(snapshot_dir=None),
                inputs(required=True),
            ],
            "the Pod has no room": [answers({"SnapshotInPod.clean_up": 1})],
            "the worker has no room": [answers({"Transfers.reserve": Failure(cause="the disk is full")})],
            "the Pod was replaced": [our_pod(UTILITY, "uid-other")],
            "it is damaged": [answers(states_of=([], "no meta page"))],
            "it is still damaged": [attempt(5), answers(states_of=([], "no meta page"))],
            "it is incomplete": [received(size=1)],
            "its checksum is wrong": [received(is_valid=False)],
        },
    ),
    *cases(
        "copy_snapshot",
        during(Phase.CLEANING),
        transfers,
        inputs(pod=UTILITY, pod_uid="uid-utility", containers=[], path_in_pod="/a.db", snapshot=SNAPSHOT),
        refused={
            "the worker has no room": [answers({"Transfers.reserve": Failure(cause="the disk is full")})],
            "it is incomplete": [received(size=1)],
        },
    ),
]

CASES = [*SNAPSHOTS, *WIPE, *MEMBERS, *BUDGETS, *TEMPLATE, *NODES, *OUR_PODS, *RECORDS]

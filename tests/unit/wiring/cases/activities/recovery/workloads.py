"""The cases of the steps in `activities/recovery/workloads.py`."""

from replace_etcd.kubernetes.cluster import CLAIM, DEPLOYMENT, NODE, POD, STATEFUL_SET, VOLUME
from replace_etcd.kubernetes.edits.scale import REPLICAS
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.models.errors import NotYet
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import PasswordChange, Procedure, Renaming
from replace_etcd.recovery.volumes.pod import LABEL, recovery_pod_name
from replace_etcd.settings import Settings
from tests.unit.wiring.situations.cluster import (
    ETCD,
    FIRST,
    LAST,
    REPLICA,
    annotated,
    held,
    lease_renewed,
    new_pod,
    node_is,
    widened,
    with_service,
)
from tests.unit.wiring.situations.recovery import (
    TARGET,
    during,
    keeps_pods,
    lost,
    member_is,
    recovery_pod,
    stopped,
    undo,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import answers, cases, fence, gone, inputs, no_controllers, put, target

CASES = [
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
            "it creates another pod": [answers(pods_of=[Named("a pod")])],
            "a retry": [stopped],
            "somebody has started them during the switch": [fence(phase=Phase.SWITCHING)],
            "all stop for one member": [
                target(
                    procedure=Procedure.SET_PASSWORD,
                    password_change=PasswordChange(source="s", stopped=[LAST]),
                )
            ],
            "a pod has no owner": [new_pod(0, metadata={"ownerReferences": []})],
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
            "a member had no pod": [member_is(FIRST, has_pod=False)],
            "the annotation is gone": [annotated(STATEFUL_SET, ETCD, {REPLICAS: None})],
            "a rollback lacks a node": [fence(phase=Phase.ROLLING_BACK), member_is(FIRST, node="")],
        },
    ),
    *cases(
        "renew_lost_volumes",
        during(Phase.SWITCHING),
        stopped,
        lost,
        recovery_pod(FIRST),
        put(VOLUME, "pv-0", spec={"persistentVolumeReclaimPolicy": "Delete"}),
        also={
            "a retry": [put(CLAIM, f"data-{FIRST}", metadata={"uid": "uid-new"})],
            "the old claim stays": [answers(until_gone=NotYet("it is in use"))],
            "somebody's pod has the name of ours": [
                put(
                    POD,
                    recovery_pod_name(TARGET.member(FIRST), Settings()),
                    metadata={"labels": {LABEL: None}},
                )
            ],
            "the new volume is mounted": [member_is(FIRST, node="node-4")],
            "the node is deleted": [gone(NODE, "node-1")],
        },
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
]

"""The cases of the steps in `activities/replacement/dead_node.py`."""

from replace_etcd.kubernetes.cluster import CLAIM, NODE, POD, VOLUME
from replace_etcd.kubernetes.edits.out_of_service import TAINT_PREFIX
from replace_etcd.models.phase import Phase
from tests.support.scripted.script import TARGET
from tests.unit.wiring.situations.cluster import (
    NAMESPACE,
    OLD,
    REPLICA,
    SURVIVORS,
    annotated,
    held,
    lease_renewed,
    new_pod,
    node_is,
)
from tests.unit.wiring.situations.replacement import (
    NODE_2,
    during,
    edited,
    in_place,
    locked,
    other_node,
    pending,
    rejoined,
    removed,
    tainted,
)
from tests.unit.wiring.world import answers, both, cases, gone, inputs, members, no_controllers, put, target

dead = both(
    node_is(False), lease_renewed("then"), target(node_ready=False, node_lease="then", volume_can_move=True)
)
confirmed = inputs(by="ann", reason="no power")

after_the_check = answers({"DeadNodeActivities._must_still_be_down": None})

CASES = [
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
            "it is Ready right after the check": [after_the_check, node_is(True)],
            "it is created again right after the check": [after_the_check, other_node],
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
            "its successor is on the same node": [new_pod()],
            "its successor has no node": [pending],
            "it is gone": [gone(POD, REPLICA), no_controllers],
            "it stays": [put(POD, REPLICA, metadata={"finalizers": ["other"]})],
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
        also={
            "it does not start": [pending],
            "the node answers first": [pending, node_is(True)],
            "the node was created again": [pending, other_node],
            "the node is deleted": [gone(NODE, NODE_2)],
            "the taint is somebody else's": [annotated(NODE, NODE_2, {TAINT_PREFIX + NAMESPACE: None})],
        },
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
            "the old claim is deleted, without a trial": [
                gone(CLAIM, TARGET.claim),
                pending,
                target(trial_claim=""),
            ],
            "the new claim has no volume yet": [
                put(CLAIM, TARGET.claim, metadata={"uid": "uid-new"}, spec={"volumeName": None}),
                pending,
            ],
        },
        refused={
            "the member is listed": [members(*SURVIVORS, OLD)],
            "its script has added a member": [rejoined],
            "a member was added beside a dead node": [dead, rejoined],
        },
    ),
]

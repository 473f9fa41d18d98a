"""The cases of the steps in `activities/dead_node.py`."""

from replace_etcd.kubernetes.cluster import CLAIM, NODE, VOLUME
from replace_etcd.models.phase import Phase
from tests.support.scripted.script import TARGET
from tests.unit.wiring.situations.cluster import OLD, SURVIVORS, held, lease_renewed, new_pod, node_is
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
from tests.unit.wiring.world import both, cases, gone, inputs, members, put, target

dead = both(
    node_is(False), lease_renewed("then"), target(node_ready=False, node_lease="then", volume_can_move=True)
)
confirmed = inputs(by="ann", reason="no power")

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
]

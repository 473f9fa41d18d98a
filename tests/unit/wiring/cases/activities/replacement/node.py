"""The cases of the steps in `activities/replacement/node.py`."""

from replace_etcd.kubernetes.cluster import NODE, Eviction
from replace_etcd.kubernetes.edits.cordon import HOLDER_PREFIX, NODE_LOCK
from replace_etcd.models.phase import Phase
from tests.unit.wiring.situations.cluster import NAMESPACE, annotated, new_pod
from tests.unit.wiring.situations.replacement import (
    CONFLICT,
    FORBIDDEN,
    NODE_2,
    cordoned,
    during,
    edited,
    follows_a_removal,
    locked,
    on_host_path,
    other_node,
    pending,
    reached,
    resumed,
    tainted,
)
from tests.unit.wiring.world import answers, attempt, cases, endless, fence, gone, inputs, put, target


def release_lock(world, *_, **__):
    annotated(NODE, NODE_2, {NODE_LOCK: None})(world)
    return ["other"]


cordoned_by_hand = put(NODE, NODE_2, spec={"unschedulable": True})

CASES = [
    *cases(
        "take_node",
        during(Phase.WAITING_FOR_NODE),
        also={
            "a retry after the removal": [attempt(2), reached(Phase.CLEANING), edited],
            "the node was created again": [other_node],
            "the run that has it is gone": [
                annotated(NODE, NODE_2, {NODE_LOCK: "other"}),
                answers(release_from_gone_holders=release_lock),
            ],
        },
        refused={"another run has it": [annotated(NODE, NODE_2, {NODE_LOCK: "other"})]},
    ),
    *cases(
        "cordon_node",
        during(Phase.DRAINING),
        also={"the plan has adopted a cordon": [cordoned_by_hand, target(cordon_is_ours=True)]},
        refused={
            "somebody has cordoned it": [cordoned_by_hand],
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
            "it was deleted": [gone(NODE, NODE_2)],
            "another node may not be released": [
                resumed,
                annotated(NODE, "node-3", {HOLDER_PREFIX + NAMESPACE: "cordoned"}),
                answers(release_node=FORBIDDEN),
            ],
        },
    ),
    *cases(
        "watch_failed_member",
        during(Phase.DRAINING),
        also={
            "it has failed for long": [answers(seconds_to_watch=1.0)],
            "its data is wrong": [target(is_proved_wrong=True)],
            "its data is on a hostPath": [on_host_path],
        },
    ),
    *cases(
        "evict_failed_pod",
        during(Phase.DRAINING),
        cordoned,
        also={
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
            "the strict budget admits it": [inputs(is_budget_strict=True)],
        },
        refused={
            "the original budget refuses": [
                answers({"cluster.evict": Eviction(admitted=False, status=429, reason="no")})
            ],
            "the eviction is a conflict": [answers({"cluster.evict": CONFLICT})],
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

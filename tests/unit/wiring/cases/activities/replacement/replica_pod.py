"""The cases of the steps in `activities/replacement/replica_pod.py`."""

from replace_etcd.kubernetes.cluster import NODE, POD
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.phase import Phase
from tests.unit.wiring.memory_cluster import merged
from tests.unit.wiring.situations.cluster import (
    OLD,
    REPLICA,
    SURVIVORS,
    UNSTARTED,
    new_pod,
    stateful_set,
    template,
    with_service,
)
from tests.unit.wiring.situations.replacement import (
    NODE_2,
    PARTITION,
    cordoned,
    during,
    edited,
    in_empty_dir,
    on_host_path,
    pending,
    removed,
)
from tests.unit.wiring.world import answers, cases, gone, members, put, target

PINNED = {"nodeSelector": {"kubernetes.io/hostname": NODE_2}}
SUCCESSOR = Pod(
    merged(template("existing"), {"metadata": {"name": REPLICA, "uid": "uid-new"}, "spec": PINNED})
)

CASES = [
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
            "it is gone": [gone(POD, REPLICA), answers(unpin_when_created=SUCCESSOR)],
            "the new pod is not ours": [answers(recreate_on_node=None)],
            "it was created with the original flag": [
                stateful_set(template=template()),
                new_pod(node=None, spec=PINNED),
                edited,
            ],
            "somebody's member cannot join from it": [
                members(*SURVIVORS, UNSTARTED),
                target(added_member_id="b2"),
            ],
            "somebody's member has no running pod": [
                members(*SURVIVORS, UNSTARTED),
                target(added_member_id="b2"),
                pending,
            ],
            "it runs without a member": [new_pod()],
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

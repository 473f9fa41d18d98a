"""The cases of the steps in `activities/replacement/data_directory.py`."""

from contextlib import nullcontext

from replace_etcd.kubernetes.cluster import NODE, POD, CommandResult
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.wipe import NOT_FOUND, REFUSALS
from replace_etcd.models import changed
from replace_etcd.models.phase import Phase
from tests.support.scripted.scripted_recovery import KEPT
from tests.unit.wiring.situations.cluster import (
    DONE,
    FAILED,
    NAMESPACE,
    OLD,
    REPLICA,
    ROLLING,
    SURVIVORS,
    UNSTARTED,
    block,
    held,
    new_pod,
    stateful_set,
    template,
    terminating,
)
from tests.unit.wiring.situations.replacement import (
    NODE_2,
    UTILITY,
    cordoned,
    during,
    edited,
    in_place,
    on_host_path,
    pending,
    rejoined,
    removed,
    utility,
    was_reset,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import answers, attempt, cases, gone, inputs, members, put, target


async def log_of_b2(_world, _cluster, _namespace, _pod, _container, _command, sink, **_):
    await sink(b"\x08\xb2\x01\x10")
    return DONE


CASES = [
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
                answers(
                    parse_listing=Named("listing"),
                    with_data=[KEPT, changed(KEPT, path="older")],
                    reporting=block,
                ),
            ],
            "the data is set aside": [
                inputs(sets_aside=True),
                answers(
                    wipe_command=lambda _, target, *__, **___: ["keep" if target.keeps_old_data else "wipe"]
                ),
            ],
            "somebody's member has no data yet": [
                members(*SURVIVORS, UNSTARTED),
                target(added_member_id="b2", log_path="wal"),
                answers({"cluster.stream": DONE}),
            ],
            "in place": [in_place, new_pod(), held(), answers({"gated_pod.is_unused": True})],
            "the directory has other files": [
                answers({"cluster.execute": CommandResult("\nother files:/backup.db", "", 0)})
            ],
            "the script refuses": [answers({"cluster.execute": CommandResult("", "no", min(REFUSALS))})],
            "the script fails": [answers({"cluster.execute": FAILED})],
            "a pod beside the hostPath has no volume": [
                on_host_path,
                put(POD, "app", spec={"nodeName": NODE_2, "containers": []}),
            ],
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
            "our Pod has run the member": [
                in_place,
                new_pod(),
                held(),
                answers({"gated_pod.is_unused": False}),
            ],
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
            "the pod is gone": [gone(POD, REPLICA)],
        },
    ),
]

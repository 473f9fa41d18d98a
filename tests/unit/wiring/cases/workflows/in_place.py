"""The cases of a replacement in place."""

import asyncio

from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import Deletion, SnapshotTaken, StepResult
from tests.unit.wiring.in_memory_temporal import ENDLESS, Fails, meanwhile, results
from tests.unit.wiring.runs import SWEEPS, cases
from tests.unit.wiring.situations.cluster import SNAPSHOT, TO_COPY
from tests.unit.wiring.situations.replacement import OTHER
from tests.unit.wiring.situations.replacement_runs import RESUMED, in_place, replacement, resumes
from tests.unit.wiring.world import InTurn, target


def after(seconds, result):
    return lambda *_: asyncio.sleep(seconds, result)


CASES = cases(
    "in_place",
    replacement,
    in_place,
    sweeps=SWEEPS,
    also=RESUMED
    | {
        "the image adds the member": [target(joins_by_itself=True, service_to_widen="")],
        "another member has failed": [target(other_members=[OTHER])],
        "the runbook has left a Pod": [resumes(Phase.ADDING), target(stray_utility_uid="1")],
        "nodes may not be read": [
            target(node_uid="unseen"),
            resumes(Phase.PROTECTING),
            meanwhile(take_snapshot=Fails()),
        ],
        "the snapshot is copied at once": [results(take_snapshot=SnapshotTaken(to_copy=TO_COPY))],
        "the snapshot is copied slowly": [
            results(
                take_snapshot=SnapshotTaken(to_copy=TO_COPY),
                copy_snapshot=after(60, SnapshotTaken(snapshot=SNAPSHOT)),
            )
        ],
        "the copy fails": [results(take_snapshot=SnapshotTaken(to_copy=TO_COPY), copy_snapshot=Fails())],
        "no copy begins without a removal": [
            results(take_snapshot=SnapshotTaken(to_copy=TO_COPY)),
            meanwhile(remove_member=Fails("RemovalDidNotStart")),
        ],
        "the hand-over fails twice": [results(hand_over_member=Fails())],
        "the etcd is deleted": [results(look_after_etcd=after(2.5, Deletion(why="it is deleted")))],
        "the etcd is deleted after the removal": [
            results(look_after_etcd=after(6.5, Deletion(why="it is deleted")))
        ],
        "the deleted etcd cannot be released": [
            results(look_after_etcd=after(2.5, Deletion(why="it is deleted")), let_go_of_deleted_etcd=Fails())
        ],
        "the record is lost during the last hand-over": [
            results(hand_over_member=InTurn(Fails(), Fails("LockLost")))
        ],
        "the copy runs while the run holds": [
            results(take_snapshot=SnapshotTaken(to_copy=TO_COPY), copy_snapshot=ENDLESS),
            meanwhile(add_member=Fails()),
        ],
        "the copy is aborted": [
            results(take_snapshot=SnapshotTaken(to_copy=TO_COPY), copy_snapshot=ENDLESS),
            meanwhile(run_learner="abort"),
        ],
        "the runbook has left a Pod before the wipe": [target(stray_utility_uid="1")],
        "the node has no taint of ours": [
            resumes(Phase.PROTECTING),
            meanwhile(take_snapshot=Fails()),
            results(uncordon_node=StepResult(is_idle=True)),
        ],
    },
)

"""The procedure in place: the member is replaced, and no node, StatefulSet, ConfigMap or budget of others changes.

A step that fails raises, and `ReplaceEtcdReplica` then rolls back or holds.
"""

from collections.abc import Sequence
from typing import Any

from temporalio import workflow

from workflows.engine.activities import Activity
from workflows.engine.errors import StepFailed
from workflows.replacement.compensations import UTILITY_POD_DELETION_TIMEOUT
from workflows.replacement.removal import move_to_new_volume, remove_member, try_new_volume
from workflows.replacement.reservation import reserve
from workflows.replacement.run import Run
from workflows.replacement.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.data_directory import DataDirectoryActivities as Data
    from activities.data_directory import OldDataActivities as OldData
    from activities.etcd_members import EtcdMemberActivities as Members
    from activities.in_place import InPlaceActivities as InPlace
    from activities.learner_pod import LearnerPodActivities as LearnerPod
    from activities.new_volume import NewVolumeActivities as NewVolume
    from activities.node import NodeActivities as Node
    from activities.record import RecordActivities as Record
    from activities.utility_pod import UtilityPodActivities as Utility
    from activities.verification import VerificationActivities as Verification
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.target import UNSEEN, ReplacementTarget


# fmt: off
async def replace_member(run: Run) -> None:
    """Replace the first failed member. A resumed run skips the parts that the preflight found done."""
    await reserve(run)                                            # lock the record
    while run.target.volume_to_leave:                             # --new-volume
        run.enter(Phase.DRAINING)
        await try_new_volume(run)
        await move_to_new_volume(run)                             # removes the member, then plans again
        await reserve(run)

    if run.todo.wipe:
        run.enter(Phase.DRAINING)
        await run.step(InPlace.hold_failed_pod)                   # a finalizer keeps the pod's name
        await _start_pod(run)                                     # the new member's Pod; its etcd waits
        if run.todo.remove:
            await remove_member(run)                              # snapshot; the point of no return
        run.enter(Phase.CLEANING)
        if run.target.other_members:
            await run.step(InPlace.remove_other_members)
        await run.step(Data.clean_data_directory)

    if run.todo.add:
        await _delete_separate_utility_pod(run)
        run.enter(Phase.ADDING)
        if not run.target.joining.workflow_adds_member:           # the image adds the member, in its own pod
            await run.step(InPlace.hand_over_member)
        await run.step(Members.add_member)
    run.enter(Phase.REJOINING)
    if run.target.joining.workflow_adds_member:
        await run.step(InPlace.run_learner)                       # never Ready, so no budget counts a learner
        await run.snapshot_copy.finish()                          # etcd has its spare member again
        await run.step(InPlace.hand_over_member)
    await run.step(Members.wait_for_voter)

    if run.target.service_to_widen:
        await run.step(InPlace.restore_service)
    run.enter(Phase.VERIFYING)
    run.report.members = (await run.step(Verification.verify_replacement)).members
    if run.target.keeps_old_data:
        await run.step(OldData.delete_old_data)
    if not run.target.other_members:                              # otherwise the next member follows
        await run.step(Record.delete_replacement_record)
# fmt: on


async def _start_pod(run: Run) -> None:
    """A run that release 0.4.0 began starts a separate utility Pod, and the learner Pod only after the removal."""
    await run.step(
        LearnerPod.create_learner_pod if run.steps.target.has_one_pod else Utility.create_utility_pod
    )


async def _delete_separate_utility_pod(run: Run) -> None:
    target = run.steps.target
    if not target.has_one_pod or (target.stray_utility_uid and not run.todo.wipe):
        await run.step(Utility.delete_utility_pod)


COMPENSATIONS: Sequence[Activity[Any, Any]] = (
    Utility.delete_utility_pod,
    LearnerPod.delete_learner_pod,
    InPlace.release_failed_pod,
    Node.uncordon_node,  # removes the out-of-service taint, if somebody has asked for one
    NewVolume.discard_new_volume,
    Record.delete_replacement_record,
)
"""The rollback."""


def compensations_of(target: ReplacementTarget) -> Sequence[Activity[Any, Any]]:
    """Return the compensations that can have something to undo. No taint was set if nodes may not be read."""
    needless: list[Activity[Any, Any]] = []
    if target.node_uid == UNSEEN:
        needless.append(Node.uncordon_node)
    if not target.has_one_pod:
        needless.append(LearnerPod.delete_learner_pod)
    return [activity for activity in COMPENSATIONS if activity not in needless]


def describe_stuck_utility_pod() -> str:
    """Say what stays if the utility Pod does not terminate."""
    return "the utility Pod is not gone"


async def rest_after_removal(steps: Steps) -> Failure | str:
    """Finish an interrupted hand-over, which would leave a voter without a pod. Otherwise the pod stays held."""
    summary = "checking that no voter is without its pod"
    try:
        await steps.run_compensation(
            InPlace.hand_over_member, summary, within=UTILITY_POD_DELETION_TIMEOUT, only_if_begun=True
        )
    except StepFailed as error:
        if error.lost_lock:
            raise
        return error.explaining("the new member may be without a pod")
    return ""

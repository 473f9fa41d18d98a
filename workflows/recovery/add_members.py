"""Adds the members that have left, while the others have a quorum; nothing is restored.

The plan's `addition` names the departed pods, whose members a preStop hook may have removed. Each pod is kept stopped
while its new member runs in a learner Pod. Once all are voters, each is handed over.

There is no point of no return: a failed step rolls back, and a promoted member stays. If etcd cannot safely spare a
voter for its hand-over, that voter stays in its learner Pod, and the next recovery hands it over.
"""

from temporalio import workflow

from workflows.recovery.compensations import (
    delete_recovery_pods,
    delete_recovery_record,
    release_departed_pods,
    remove_learner,
)
from workflows.recovery.run import Run, Success

with workflow.unsafe.imports_passed_through():
    from activities.engine.record import RecoveryRecordActivities as Record
    from activities.recovery.departed import RecoveryDepartedActivities as Departed
    from activities.recovery.departed import RecoveryLearnerActivities as Learners
    from activities.recovery.workloads import RecoveryWorkloadActivities as Workloads
    from replace_etcd.models.phase import Phase
    from replace_etcd.recovery.members.plan import addition_of

SET_ASIDE = "the writes that the voters lacked are set aside"


async def examine(run: Run) -> None:
    """Read the data of the departed members. If it is newer, the target loses its `addition`, and a restore follows."""
    await run.step(Departed.examine_departed_data)


# fmt: off
async def carry_out(run: Run) -> Success:
    """Add each departed member."""
    departed = addition_of(run.target).departed
    run.steps.enter(Phase.ADDING_MEMBERS)
    await add(run)
    run.report.members = (await run.step(Learners.verify_added_members)).members
    await run.step(Workloads.delete_recovery_pods)
    await run.step(Departed.release_departed_pods)                # also restores the headless Service
    await run.step(Record.delete_recovery_record)
    writes = SET_ASIDE if run.target.sets_other_history_aside else "no write of the voters was lost"
    return Success(f"every member is a voter again, with {', '.join(departed)}; nothing was restored, and {writes}")


async def add(run: Run) -> None:
    """Give each departed pod a voter that runs in that pod."""
    addition, patience = addition_of(run.target), run.request.limits.rejoin.total_seconds()
    await run.step(Departed.stop_departed_pods, pods=addition.departed)
    await run.step(Departed.confirm_departed_data)
    for pod in addition.to_add:                                   # skips voters that an earlier run added
        await run.step(Learners.add_learner, pod=pod)             # also moves the old data aside
        await run.step(Learners.start_learner, pod=pod)
        await run.step(Learners.promote_learner, pod=pod, patience_seconds=patience)
    for pod in addition.departed:                                 # last, as it stops each voter briefly
        await run.step(Learners.hand_over_added_member, pod=pod)
# fmt: on


COMPENSATIONS = (remove_learner, delete_recovery_pods, release_departed_pods, delete_recovery_record)

"""The end of both procedures: deletes the old data that the wipe has set aside, unless somebody may still need it.

A large etcd is compared in full only here, when the new member votes, because a comparison takes about as long as a
replacement. A run deletes only the directory of its own removed member. So once the run has deleted its record, only a
person deletes data that is left.
"""

from temporalio import workflow

from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.replacement.data_directory import OldDataActivities as OldData
    from activities.replacement.verification import VerificationActivities as Verification
    from replace_etcd.models.large_database import is_hashed_quickly


async def compare_and_delete_old_data(run: Run) -> None:
    """Delete the old data, if the members were compared in full and have the same data."""
    target = run.steps.target
    is_set_aside = target.keeps_old_data
    run.report.compared = None
    if not is_hashed_quickly(target.database_bytes):
        compared = run.report.compared = await run.step(Verification.compare_members)
        if not compared.is_equal:
            return
        # A run that resumes after the wipe cannot know what that wipe has done.
        is_set_aside |= run.utility_pod.sets_aside if run.todo.wipe else target.can_have_old_data
    if is_set_aside:
        await run.step(OldData.delete_old_data)

"""Which parts of the runbook a run still has to do, given where an earlier run stopped; pure."""

from dataclasses import dataclass

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.plan import Resume


@dataclass(frozen=True)
class Todo:
    """The parts of the runbook that are left. The restoration at its end always runs."""

    remove: bool = False
    """Take a snapshot, and remove the failed member."""
    wipe: bool = False
    """Evict the failed pod, and empty its data directory."""
    protect_again: bool = False
    """Repeat the PodDisruptionBudget and the edit of the StatefulSet, which are otherwise made before the wipe."""
    add: bool = False
    """Add the new member, and wait until it is a voter."""


def todo_after(resume: Resume | None) -> Todo:
    """Return what is left after the progress that the preflight found; everything if nothing is resumed."""
    if resume is None or resume.step is Phase.PROTECTING:
        return Todo(remove=True, wipe=True, add=True)
    if resume.step is Phase.CLEANING:
        return Todo(wipe=True, add=True)
    if resume.step is Phase.ADDING:
        return Todo(protect_again=True, add=True)
    return Todo(add=not resume.new_member_id)

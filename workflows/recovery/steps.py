"""The steps of a recovery, whose point of no return is the switch of the first volume."""

from dataclasses import dataclass

from temporalio import workflow

from workflows.engine.steps import Changed, Noted, StepRunner

with workflow.unsafe.imports_passed_through():
    from replace_etcd.errors import ALWAYS_FINAL, FINAL, NoProgress, PreconditionFailed


@dataclass
class Switch:
    """Whether a volume may have been switched to other data."""

    may_be_applied: bool = False

    @property
    def can_roll_back(self) -> bool:
        """Whether every volume certainly has its former data."""
        return not self.may_be_applied


class Steps(StepRunner):
    """The steps of one recovery, with the state of its switch."""

    def __init__(self, changed: Changed, noted: Noted | None = None) -> None:
        self.switch = Switch()
        super().__init__(self.switch, changed, noted)
        self.covers_earlier_runs = True  # every compensation finds what to undo in the cluster
        # Unlike a replacement, a recovery waits for Pods and learners while it can still roll back.
        self.final_errors = [*FINAL, NoProgress.type_name]
        # Nobody has service meanwhile, so a precondition that fails past the point of no return holds at once.
        self.final_errors_afterwards = [*ALWAYS_FINAL, PreconditionFailed.type_name]

    def forget_progress(self) -> None:
        """Also forget the switch, which the record shows."""
        super().forget_progress()
        self.switch.may_be_applied = False

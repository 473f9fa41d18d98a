"""Whether the failed member is removed, and whether there is a way back: one state that everything asks."""

from __future__ import annotations

from enum import StrEnum


class Removal(StrEnum):
    """Changed by each preflight, and by the step that sends the removal."""

    NOT_SENT = "not_sent"
    FOUND = "found"
    """A preflight found the member removed, but what this run has changed can still be put back."""
    SENT = "sent"
    """The command may have been sent, and the survivors have not said yet that it was applied."""
    REMOVED = "removed"
    LISTED_AGAIN = "listed_again"
    """It is removed, but a member that was added since has failed, too, and is to be removed in its turn."""

    @property
    def is_removed(self) -> bool:
        """Whether the failed member is no longer listed."""
        return self in (Removal.FOUND, Removal.REMOVED)

    @property
    def can_roll_back(self) -> bool:
        """Whether everything can still be put back."""
        return self in (Removal.NOT_SENT, Removal.FOUND)

    def after_preflight(self, *, is_removed: bool, follows_earlier_removal: bool) -> Removal:
        """Return the state once a preflight has looked; somebody else may have removed or added a member."""
        if self.can_roll_back and not follows_earlier_removal:
            return Removal.FOUND if is_removed else Removal.NOT_SENT
        if is_removed:
            return Removal.REMOVED
        return Removal.SENT if self is Removal.SENT else Removal.LISTED_AGAIN

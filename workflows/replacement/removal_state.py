"""Whether the failed member is removed, which decides whether a run can still roll back.

A command whose result was lost may still take effect, so it counts as sent until the survivors show otherwise.
`follows_earlier_removal` means that the replacement has removed another member before, which rules out a rollback.

Only this module changes that state. Other modules report events to a `MemberRemoval`, and read its properties.
"""

from enum import StrEnum


class Removal(StrEnum):
    """The states of a removal."""

    NOT_SENT = "not_sent"
    FOUND = "found"
    """A preflight found the member removed already, but this run's own changes can still be rolled back."""
    SENT = "sent"
    """`member remove` may have been sent, and the survivors have not confirmed that it was applied."""
    REMOVED = "removed"
    """The survivors have confirmed the removal. Unlike `FOUND`, this rules out a rollback."""
    LISTED_AGAIN = "listed_again"
    """The replica has a listed member again: after the removal, its new member has failed too, and is not removed."""

    @property
    def is_removed(self) -> bool:
        """Whether etcd no longer lists the failed member."""
        return self in (Removal.FOUND, Removal.REMOVED)

    @property
    def can_roll_back(self) -> bool:
        """Whether every change of the run can still be reverted."""
        return self in (Removal.NOT_SENT, Removal.FOUND)

    def after_preflight(self, *, is_removed: bool, follows_earlier_removal: bool) -> Removal:
        """Return the state after a preflight, which may find that somebody else has removed or added a member."""
        if self.can_roll_back and not follows_earlier_removal:
            return Removal.FOUND if is_removed else Removal.NOT_SENT
        if is_removed:
            return Removal.REMOVED
        return Removal.SENT if self is Removal.SENT else Removal.LISTED_AGAIN


class MemberRemoval:
    """The removal of one run, and the events that change its state."""

    def __init__(self) -> None:
        self.state = Removal.NOT_SENT

    def note_preflight(self, *, is_removed: bool, follows_earlier_removal: bool) -> None:
        """A preflight has read the member list."""
        self.state = self.state.after_preflight(
            is_removed=is_removed, follows_earlier_removal=follows_earlier_removal
        )

    def note_sent(self, *, is_applied: bool = False) -> None:
        """`member remove` may have been sent; `is_applied` if the survivors have confirmed the removal."""
        self.state = Removal.REMOVED if is_applied else Removal.SENT

    def note_not_sent(self, *, follows_earlier_removal: bool) -> None:
        """`member remove` was certainly not sent for this member."""
        self.state = Removal.LISTED_AGAIN if follows_earlier_removal else Removal.NOT_SENT

    @property
    def can_roll_back(self) -> bool:
        """Whether every change of the run can still be reverted."""
        return self.state.can_roll_back

    @property
    def is_removed(self) -> bool:
        """Whether etcd no longer lists the failed member."""
        return self.state.is_removed

    @property
    def is_unconfirmed(self) -> bool:
        """Whether `member remove` may have been sent, and its outcome is unknown."""
        return self.state is Removal.SENT

    @property
    def may_be_applied(self) -> bool:
        """Whether the run has removed the failed member, or has sent a command that may still remove the member."""
        return self.state in (Removal.SENT, Removal.REMOVED)

    @property
    def has_removed_a_member(self) -> bool:
        """Whether a removal of this run is confirmed, of the current member or of an earlier member."""
        return self.state in (Removal.REMOVED, Removal.LISTED_AGAIN)

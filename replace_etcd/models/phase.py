"""The phases of a replacement: one list for the workflow, the record and the search attribute."""

from enum import StrEnum


class Phase(StrEnum):
    """The phase of a replacement; from `REMOVING` on it cannot be rolled back."""

    PREFLIGHT = "preflight"
    WAITING_FOR_APPROVAL = "waiting_for_approval"
    WAITING_FOR_NODE = "waiting_for_node"
    PROTECTING = "protecting"
    DRAINING = "draining"
    SNAPSHOTTING = "snapshotting"
    REMOVING = "removing"
    CLEANING = "cleaning"
    ADDING = "adding"
    REJOINING = "rejoining"
    RESTORING = "restoring"
    VERIFYING = "verifying"
    HELD = "held"
    ROLLING_BACK = "rolling_back"
    DONE = "done"
    # Only a recovery has these; from `SWITCHING` on it cannot be rolled back.
    EXAMINING = "examining"
    PREPARING = "preparing"
    STOPPING = "stopping"
    SWITCHING = "switching"
    STARTING = "starting"
    # A recovery that restores nothing has only this phase after its approval, and can always be rolled back.
    ADDING_MEMBERS = "adding_members"


BEFORE_THE_EDIT = (Phase.PREFLIGHT, Phase.WAITING_FOR_APPROVAL, Phase.WAITING_FOR_NODE, Phase.PROTECTING)
"""Phases in which the template is not edited yet: the edit is the last step of `PROTECTING`."""
# In these phases a step fails if the record is missing, and the rollback re-creates the record.
BEFORE_THE_REMOVAL = (*BEFORE_THE_EDIT, Phase.DRAINING, Phase.SNAPSHOTTING)
PAST_THE_REMOVAL = (
    *(Phase.REMOVING, Phase.CLEANING, Phase.ADDING, Phase.REJOINING),
    *(Phase.RESTORING, Phase.VERIFYING),
)
JOINING = (Phase.ADDING, Phase.REJOINING)
"""Phases in which the new member's pod may be Ready although the member is not a voter yet."""
REJOINED = (Phase.RESTORING, Phase.VERIFYING)
"""Phases in which the new member is a voter, and the temporary changes are undone."""
REVERSIBLE = (*BEFORE_THE_REMOVAL, Phase.EXAMINING, Phase.PREPARING, Phase.STOPPING, Phase.ADDING_MEMBERS)
IRREVERSIBLE = (Phase.SWITCHING, Phase.STARTING, *PAST_THE_REMOVAL)
"""The phases before and after the point of no return, of a replacement or of a recovery."""
_FORWARD = (*REVERSIBLE, *IRREVERSIBLE)


def further(one: Phase, other: Phase) -> Phase:
    """Return the later of two phases. Phases outside the forward sequence, such as a hold, count as earliest."""
    return max(one, other, key=lambda phase: _FORWARD.index(phase) if phase in _FORWARD else -1)

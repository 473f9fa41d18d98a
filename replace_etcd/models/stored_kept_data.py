"""Rewords the situations of releases 0.4.0 and 0.5.0, which showed kept data as a leftover or as a task."""

import re

from replace_etcd.models.situation import Situation

_STATEMENT = re.compile(
    r"left in place: (\S*\.replace-etcd-old-\S+ on .* so it stays"
    r"|.* is kept in \.replace-etcd-recovery-\S+ on each volume)"
)
_RESTORE = "to restore that data in place of the present data"


def with_quiet_kept_data(told: Situation) -> Situation:
    """Return the situation with kept data as a plain statement, and without the command that restores it."""
    stays = [
        f"kept data: {found[1]}" if (found := _STATEMENT.fullmatch(each)) else each for each in told.stays
    ]
    remedy = [each for each in told.remedy if not each.sentence.startswith(_RESTORE)]
    return told.model_copy(update={"stays": stays, "remedy": remedy})

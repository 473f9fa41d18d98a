"""The text that a record has for a person whose Temporal is lost: the run's state, and the next commands. No I/O.

Lines that begin with `#` are prose, and the rest are commands, so a shell can run the text. No command but
replace-etcd's own removes, wipes or adds a member.
"""

from replace_etcd.models import kinds
from replace_etcd.models.record import Record
from replace_etcd.record.by_hand.recovery import recovery_instructions
from replace_etcd.record.by_hand.replacement import replacement_instructions
from replace_etcd.settings import Settings

_INSTRUCTIONS = {kinds.REPLACEMENT: replacement_instructions, kinds.RECOVERY: recovery_instructions}


def instructions(record: Record, settings: Settings) -> str:
    """Return the instructions for the record's phase, as a shell script with comments."""
    return _INSTRUCTIONS[record.kind](record, settings)

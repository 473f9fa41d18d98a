"""Checks before a run takes the record, or restores something by it."""

import asyncio
from datetime import UTC, datetime

from replace_etcd.errors import EarlierChangesUnknown, LockLost
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import Record
from replace_etcd.models.steps import StepInput
from replace_etcd.step import report_progress


def must_know_earlier_changes(input: StepInput) -> None:
    """`EarlierChangesUnknown` if the run continues an earlier one, but would restore only what it changed itself."""
    fence = input.fence
    if fence.phase is Phase.ROLLING_BACK and fence.goes_on and not fence.restores_all_changes:
        raise EarlierChangesUnknown("an earlier run may have changed more than this one knows")


def must_not_be_taken_by_hand(record: Record) -> None:
    """`LockLost` if a person continues by hand, by the record's instructions (`replace_etcd.record.by_hand`)."""
    if record.taken_by_hand:
        raise LockLost(f"{record.taken_by_hand} has taken over the replacement and continues by hand")


async def wait_for_lease_end(record: Record) -> None:
    """Wait until no attempt that held the record can act any more; nothing announces that, so this sleeps."""
    while (left := (record.until - datetime.now(UTC)).total_seconds()) > 0:
        report_progress(f"waiting {left:.0f} s until the lease of the previous attempt ends")
        await asyncio.sleep(min(left, 1.0))

"""Checks that a run makes before it takes the record or rolls back."""

import asyncio
import time
from datetime import timedelta

from replace_etcd.kubernetes.cluster import CONFIG_MAP
from replace_etcd.kubernetes.objects import ConfigMap
from replace_etcd.models.errors import EarlierChangesUnknown, LockLost
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import Record
from replace_etcd.models.recovery_steps import FencedInput
from replace_etcd.runs.step import report_progress
from replace_etcd.runs.toolbox import Toolbox

LONGEST_LEASE = timedelta(seconds=30)
"""No release gives an attempt a longer lease."""
POLL_SECONDS = 0.5


def must_know_earlier_changes(input: FencedInput) -> None:
    """Raise `EarlierChangesUnknown` if a rollback would undo only this run's changes, and miss an earlier run's."""
    fence = input.fence
    if fence.phase is Phase.ROLLING_BACK and fence.continues_earlier_run and not fence.restores_all_changes:
        raise EarlierChangesUnknown("an earlier run may have made changes that this run does not know of")


def must_not_be_taken_by_hand(record: Record) -> None:
    """Raise `LockLost` if a person has taken over, following the record's instructions (`by_hand.py`)."""
    if record.taken_by_hand:
        raise LockLost(f"{record.taken_by_hand} has taken over the replacement and continues by hand")


async def wait_for_lease_end(tools: Toolbox, config_map: ConfigMap, record: Record) -> bool:
    """Sleep for the whole lease of a record that was read before, so that its holder can no longer change anything.

    Return False as soon as the record is written again, as when its holder releases it. `config_map` is then outdated,
    and fails every compare-and-swap.

    The lease began before this worker first read that version of the record, so all attempts of this worker count from
    that moment. To subtract any more, two machines' clocks would have to agree.
    """
    namespace, version = config_map.namespace or "", (config_map.uid, config_map.resource_version)
    seen, since = tools.first_read.get(namespace, (None, 0.0))
    if seen != version:
        since = time.monotonic()
        tools.first_read[namespace] = version, since
    end = since + min(record.lease, LONGEST_LEASE).total_seconds()
    while (left := end - time.monotonic()) > 0:
        report_progress(f"waiting {left:.0f} s until the lease of the previous attempt ends")
        await asyncio.sleep(min(left, POLL_SECONDS))
        now = await tools.cluster.get(CONFIG_MAP, config_map.name, namespace)
        # Deleting the record does not end the lease.
        if now and now.uid == config_map.uid and now.resource_version != config_map.resource_version:
            return False
    return True

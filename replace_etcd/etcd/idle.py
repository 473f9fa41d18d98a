"""Keeps a new member from waiting forever in an etcd that nobody writes to.

A member that has received a snapshot takes its applied index only from the next Raft entry. Until then it believes that
it is more than 5,000 entries behind, fails "to publish local member" with "too many requests", and serves no client.
etcd answers `alarm list` through Raft, so that command makes an entry which changes nothing.
"""

import time
from collections.abc import Awaitable, Callable

from replace_etcd.etcd.command_results import answer_of
from replace_etcd.etcd.progress import Progress, Reached

ENTRY_SECONDS = 3.0
"""The interval between the entries, and the delay before the first. Most waits end sooner."""


def with_raft_entries(reached: Reached, list_alarms: Callable[[], Awaitable[object]]) -> Reached:
    """Wrap a poll for a new member, so that etcd commits an entry now and then."""
    due = time.monotonic() + ENTRY_SECONDS

    async def poll(progress: Progress) -> bool:
        nonlocal due
        if time.monotonic() >= due:
            await answer_of(list_alarms)  # the poll asks the same members, and reports their errors
            due = time.monotonic() + ENTRY_SECONDS
        return await reached(progress)

    return poll

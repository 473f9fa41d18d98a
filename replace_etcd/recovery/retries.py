"""Ends a long step whose command keeps failing: its time limit is hours, and meanwhile etcd serves nobody."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from temporalio import activity

from replace_etcd.errors import CommandFailed, NoProgress, NotStarted, NotYet, SnapshotDamaged

ATTEMPTS = 4


@asynccontextmanager
async def with_few_attempts() -> AsyncIterator[None]:
    """From the fourth attempt on, a failed command is final. An API server that does not answer is still waited for."""
    try:
        yield
    except (CommandFailed, NotStarted, NotYet, SnapshotDamaged) as error:
        if activity.info().attempt < ATTEMPTS:
            raise
        raise NoProgress(str(error)) from error

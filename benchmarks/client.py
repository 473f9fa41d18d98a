"""What a client feels: it writes through each survivor, and waits for every answer, as etcd's own client does."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from lab.client import LabClient, LabError
from lab.etcd_gateway import encode

PAUSE_SECONDS = 0.2


@asynccontextmanager
async def writing(lab: LabClient, members: Sequence[str]) -> AsyncIterator[list[float]]:
    """Write during the block, and yield the seconds of each write until its acknowledgement."""
    seconds = list[float]()
    is_over = asyncio.Event()

    async def write(member: str) -> None:
        while not is_over.is_set():
            began = time.monotonic()
            while not await _is_acknowledged(lab, member):  # noqa: ASYNC110 - a retry
                await asyncio.sleep(PAUSE_SECONDS)
            seconds.append(time.monotonic() - began)
            await asyncio.sleep(PAUSE_SECONDS)

    async with asyncio.TaskGroup() as writers:
        for member in members:
            writers.create_task(write(member))
        yield seconds
        is_over.set()


async def _is_acknowledged(lab: LabClient, member: str) -> bool:
    try:
        await lab.call_etcd(member, "kv/put", {"key": encode(f"bench/{member}")})
    except LabError:  # a timeout, or an election
        return False
    return True

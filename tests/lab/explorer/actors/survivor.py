"""A survivor is hurt, one at a time and not for good: its process, its link, its way to one other."""

import asyncio
from contextlib import suppress

from lab.client import LabError
from tests.lab.explorer.actors import Actor
from tests.support.faults.run_context import RunContext
from tests.support.faults.schedule import Fault


async def kill(context: RunContext, fault: Fault) -> str:
    """Its process crashes; the node agent starts it again."""
    await context.lab.signal_member(fault.params["replica"], "kill")
    return "killed"


async def pause(context: RunContext, fault: Fault) -> str:
    """It hangs: it is connected, and says nothing."""
    replica = fault.params["replica"]
    await context.lab.signal_member(replica, "stop")
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        await context.lab.signal_member(replica, "cont")
    return "went on"


async def cut_off(context: RunContext, fault: Fault) -> str:
    """Nobody reaches it."""
    replica = fault.params["replica"]
    await context.lab.set_link(replica, up=False)
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        await context.lab.set_link(replica, up=True)
    return "connected again"


async def partition(context: RunContext, fault: Fault) -> str:
    """It and one other do not reach each other; everybody else reaches both.

    The other one may be gone, or be another pod by the end: what is not there need not be connected.
    """
    one, other = fault.params["one"], fault.params["other"]
    await context.lab.set_partition(one, other, cut=True)
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        await _connect(context, one, other)
    return "connected again"


async def _connect(context: RunContext, one: str, other: str) -> None:
    """Both lose what keeps them apart; each by itself, where the other pod is gone."""
    for pair in ((one, other), (one, one), (other, other)):
        with suppress(LabError):
            await context.lab.set_partition(*pair, cut=False)
            if pair == (one, other):
                return


ACTORS: dict[str, Actor] = {
    "survivor-kill": kill,
    "survivor-pause": pause,
    "survivor-cut": cut_off,
    "partition": partition,
}

"""Workers, Temporal, the API server and node agents: killed, paused, and back after a while."""

import asyncio
from collections.abc import Collection
from contextlib import suppress

from lab.client import LabError
from tests.lab.explorer.actors import Actor
from tests.support.faults.run_context import WORKERS, RunContext
from tests.support.faults.schedule import Fault

BACK_WITHIN = 60.0
AGAIN = 0.5


async def kill_worker(context: RunContext, fault: Fault) -> str:
    """One worker crashes; the other one is there."""
    return await _kill_workers(context, fault, [fault.params["worker"]])


async def kill_workers(context: RunContext, fault: Fault) -> str:
    """Nobody is left to go on for a while."""
    return await _kill_workers(context, fault, range(WORKERS))


async def _kill_workers(context: RunContext, fault: Fault, numbers: Collection[int]) -> str:
    workers = [context.workers[number] for number in numbers]
    try:
        await asyncio.gather(*(worker.keep_away() for worker in workers))
        await asyncio.sleep(fault.seconds)
    finally:
        for worker in workers:
            worker.let_back()
    return "started again"


async def pause_worker(context: RunContext, fault: Fault) -> str:
    """One hangs in the middle of whatever it does, and goes on with that when others have gone on."""
    worker = context.workers[fault.params["worker"]]
    worker.pause()
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        worker.resume()
    return "went on"


async def kill_temporal(context: RunContext, fault: Fault) -> str:
    """It crashes, and comes back with its store."""
    process = context.temporal.process
    await process.kill()
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        await process.start()
    return "started again"


async def pause_temporal(context: RunContext, fault: Fault) -> str:
    """It answers nothing for a while."""
    context.temporal.process.pause()
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        context.temporal.process.resume()
    return "went on"


async def kill_api_server(context: RunContext, fault: Fault) -> str:
    """It crashes; in the simulation its controllers go with it."""
    await context.lab.control_plane("kill")
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        await context.lab.control_plane("start")
    return "started again"


async def pause_api_server(context: RunContext, fault: Fault) -> str:
    """It answers nothing for a while."""
    await context.lab.control_plane("pause")
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        await context.lab.control_plane("resume")
    return "went on"


async def stop_agent(context: RunContext, fault: Fault) -> str:
    """A kubelet dies and is started again; its pods run on."""
    return await _without_agent(context, fault, frozen=False)


async def freeze_agent(context: RunContext, fault: Fault) -> str:
    """A kubelet hangs: whoever asks it something gets no answer at all."""
    return await _without_agent(context, fault, frozen=True)


async def _without_agent(context: RunContext, fault: Fault, *, frozen: bool) -> str:
    node = fault.params["node"]
    await context.lab.set_agent(node, running=False, frozen=frozen)
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        await asyncio.shield(_agent_back(context, node))
    return "started again"


async def _agent_back(context: RunContext, node: str) -> None:
    """A node registers with the API server, which may be away itself."""
    async with asyncio.timeout(BACK_WITHIN):
        while True:
            with suppress(LabError):
                await context.lab.set_agent(node, running=True)
                return
            await asyncio.sleep(AGAIN)


ACTORS: dict[str, Actor] = {
    "worker-kill": kill_worker,
    "workers-kill": kill_workers,
    "worker-pause": pause_worker,
    "temporal-kill": kill_temporal,
    "temporal-pause": pause_temporal,
    "api-kill": kill_api_server,
    "api-pause": pause_api_server,
    "agent-stop": stop_agent,
    "agent-freeze": freeze_agent,
}

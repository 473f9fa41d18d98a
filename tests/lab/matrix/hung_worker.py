"""Restarts a worker that takes workflow tasks and answers none, as the liveness probe of a Deployment does.

Seen twice among some hundred workers, on a busy machine just after another one was killed. Its stacks are kept: they
say where it hangs.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from temporalio.service import RPCError

from tests.support.faults.killer import Mortal
from tests.support.product import Handle

EVERY = 10.0
UNANSWERED = 4
"""Workflow tasks in a row; a worker that is killed takes one or two with it."""


async def restart_hung_worker(run: Callable[[], Handle], mortal: Mortal, hung: list[str]) -> None:
    """Watch the run's workflow tasks until cancelled; note in `hung` where each worker hung that was restarted."""
    forgiven = 0
    while True:
        await asyncio.sleep(EVERY)
        with suppress(RPCError):
            task = (await run().describe()).raw_description.pending_workflow_task
            if task.attempt <= UNANSWERED:
                forgiven = 0
            elif task.attempt > forgiven + UNANSWERED:
                forgiven = task.attempt
                hung.append(f"{task.attempt - 1} workflow tasks without an answer: {await mortal.stacks()}")
                await mortal.kill()

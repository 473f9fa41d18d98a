"""Lets a command outlast a short outage of Temporal: the run that it follows outlasts any."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from temporalio.service import RPCError

from replace_etcd.cli.exits import CliError, Exit, print_message
from replace_etcd.temporal import replacements
from replace_etcd.temporal.answer_commands import user_cluster_of
from replace_etcd.temporal.outages import PASSING

T = TypeVar("T")
LONGEST_SECONDS = 60.0
PAUSE_SECONDS = 1.0


async def outlast(
    run: replacements.Handle, ask: Callable[[], Awaitable[T]], say: Callable[[str], None] = print_message
) -> T:
    """Ask Temporal about a run, and again after a short outage; after a long one `CliError` names the way back."""
    while True:
        try:
            return await ask()
        except RPCError as error:
            if error.status not in PASSING:
                raise
            await _until_it_answers(run, error, say)


async def _until_it_answers(run: replacements.Handle, error: RPCError, say: Callable[[str], None]) -> None:
    deadline, said = time.monotonic() + LONGEST_SECONDS, False
    while time.monotonic() < deadline:
        await asyncio.sleep(PAUSE_SECONDS)
        try:
            await run.describe(rpc_timeout=replacements.QUERY_TIMEOUT)
        except RPCError as again:
            error = again
        else:
            if said:
                say("Temporal answers again")
            return
        if not said:
            say(f"Temporal does not answer: {error.message}; trying for {LONGEST_SECONDS:.0f} s")
            said = True
    raise CliError(
        f"Temporal has not answered for {LONGEST_SECONDS:.0f} s: {error.message}\n"
        f"{run.id} continues without this command; follow it with:\n  replace-etcd watch {user_cluster_of(run.id)}",
        Exit.FAILED,
    )

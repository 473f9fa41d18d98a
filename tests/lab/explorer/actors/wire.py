"""The wire between workers and API server: errors, resets, lost answers, latency, dropped execs, late requests."""

import asyncio
import random
from collections.abc import Callable

from aiohttp import web

from tests.lab.explorer.actors import Actor
from tests.support.faults.proxy import (
    Act,
    Call,
    Held,
    Passage,
    Rule,
    answers,
    drop_in_the_middle,
    lose_the_answer,
    on,
    reset,
)
from tests.support.faults.run_context import RunContext
from tests.support.faults.schedule import Fault

CHANGES = ("POST", "PUT", "PATCH", "DELETE")


async def errors(context: RunContext, fault: Fault) -> str:
    """The API server refuses some requests, or all."""
    return await _for_a_while(context, fault, answers(fault.params["status"]))


async def resets(context: RunContext, fault: Fault) -> str:
    """Connections break before anything is passed on."""
    return await _for_a_while(context, fault, reset)


async def lost_answers(context: RunContext, fault: Fault) -> str:
    """Changes take effect, and nobody learns of it."""
    return await _for_a_while(
        context, fault, lose_the_answer, lambda call: call.method in CHANGES or call.is_exec
    )


async def latency(context: RunContext, fault: Fault) -> str:
    """Everything takes longer."""

    async def slowly(passage: Passage) -> web.StreamResponse:
        await asyncio.sleep(fault.params["latency"])
        return await passage.through()

    return await _for_a_while(context, fault, slowly)


async def dropped_exec(context: RunContext, fault: Fault) -> str:
    """Commands go on whose connection is gone."""
    return await _for_a_while(context, fault, drop_in_the_middle, lambda call: call.is_exec)


async def late_request(context: RunContext, fault: Fault) -> str:
    """One change is held on its way, and acts when its sender may have given it up."""
    held = Held()
    change = on(fault.params["step"], nth=fault.params["nth"])
    rule = Rule(lambda call: call.method in CHANGES and change(call), held)
    context.proxy.rules.setdefault(context.place.namespace, []).append(rule)
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        held.release()
        context.proxy.rules[context.place.namespace].remove(rule)
    return "held and let go" if rule.met else "met nothing"


async def _for_a_while(
    context: RunContext, fault: Fault, act: Act, matches: Callable[[Call], bool] = lambda _: True
) -> str:
    """Each request is met by chance; the generator is the fault's own, so that a seed tells all of it."""
    dice = random.Random(str(fault))  # noqa: S311 - reproducible, no secret
    chance = fault.params["chance"]
    rule = Rule(lambda call: matches(call) and dice.random() < chance, act, times=None)
    rules = [context.proxy.rules.setdefault(where, []) for where in context.place.wires]
    for there in rules:
        there.append(rule)
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        for there in rules:
            there.remove(rule)
    return f"met {rule.met} requests"


ACTORS: dict[str, Actor] = {
    "wire-errors": errors,
    "wire-resets": resets,
    "wire-lost-answers": lost_answers,
    "wire-latency": latency,
    "exec-dropped": dropped_exec,
    "late-request": late_request,
}

"""The wire between workers and API server: errors, resets, lost answers, latency, dropped execs, late requests."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable

from aiohttp import web

from tests.robustness.explorer.actors import Actor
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
from tests.support.faults.schedule import Fault
from tests.support.faults.system import System

CHANGES = ("POST", "PUT", "PATCH", "DELETE")


async def errors(system: System, fault: Fault) -> str:
    """The API server refuses some requests, or all."""
    return await _for_a_while(system, fault, answers(fault.params["status"]))


async def resets(system: System, fault: Fault) -> str:
    """Connections break before anything is passed on."""
    return await _for_a_while(system, fault, reset)


async def lost_answers(system: System, fault: Fault) -> str:
    """Changes take effect, and nobody learns of it."""
    return await _for_a_while(
        system, fault, lose_the_answer, lambda call: call.method in CHANGES or call.is_exec
    )


async def latency(system: System, fault: Fault) -> str:
    """Everything takes longer."""

    async def slowly(passage: Passage) -> web.StreamResponse:
        await asyncio.sleep(fault.params["latency"])
        return await passage.through()

    return await _for_a_while(system, fault, slowly)


async def dropped_exec(system: System, fault: Fault) -> str:
    """Commands go on whose connection is gone."""
    return await _for_a_while(system, fault, drop_in_the_middle, lambda call: call.is_exec)


async def late_request(system: System, fault: Fault) -> str:
    """One change is held on its way, and acts when its sender may have given it up."""
    held = Held()
    change = on(fault.params["step"], nth=fault.params["nth"])
    rule = Rule(lambda call: call.method in CHANGES and change(call), held)
    system.proxy.rules.setdefault(system.place.namespace, []).append(rule)
    try:
        await asyncio.sleep(fault.seconds)
    finally:
        held.release()
        system.proxy.rules[system.place.namespace].remove(rule)
    return "held and let go" if rule.met else "met nothing"


async def _for_a_while(
    system: System, fault: Fault, act: Act, matches: Callable[[Call], bool] = lambda _: True
) -> str:
    """Each request is met by chance; the generator is the fault's own, so that a seed tells all of it."""
    dice = random.Random(str(fault))  # noqa: S311 - reproducible, no secret
    chance = fault.params["chance"]
    rule = Rule(lambda call: matches(call) and dice.random() < chance, act, times=None)
    rules = [system.proxy.rules.setdefault(where, []) for where in system.place.wires]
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

"""What is done to the system: one small module for each kind of fault.

An actor does it, waits as long as the fault lasts, and takes it back, also when it is cancelled: in the end every
fault is lifted.
"""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.support.faults.run_context import RunContext
    from tests.support.faults.schedule import Fault

Actor = Callable[["RunContext", "Fault"], Coroutine[Any, Any, str]]
"""Returns what became of it, for the story."""


def actors() -> dict[str, Actor]:
    """Every actor by the kind of its fault."""
    from tests.lab.explorer.actors import (  # noqa: PLC0415 - they import what is above
        kubectl,
        orders,
        processes,
        survivor,
        wire,
    )

    found: dict[str, Actor] = {}
    for module in (kubectl, orders, processes, survivor, wire):
        found |= module.ACTORS
    return found

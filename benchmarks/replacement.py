"""Compares five ways of replacing a member, and no replacement at all.

The runs are interleaved, so that changes in the machine's load affect all ways alike.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from benchmarks import floor, ways
from benchmarks.models import Measurement, Replacements, machine, save
from benchmarks.say import say
from benchmarks.ways import Case
from lab.binaries import MissingBinary, control_plane_folder
from lab.models import Fault
from lab.options import LabOptions

WAYS = "abcdef"
MANY = 5
NAMES = {
    "a": "runbook as written",
    "b": "completed runbook",
    "c": "replace-etcd",
    "d": "replace-etcd, PDB kept",
    "e": "etcd only",
    "f": "no replacement",
}
"""The name of each way, by the letter that stands for it in `--ways` and in the stored results."""


async def measure(
    runs: int, options: LabOptions, replica: str, fault: Fault, wanted: str = WAYS
) -> AsyncIterator[Replacements]:
    """Run each way `runs` times, and yield the results so far after each round. The runbook needs kubectl."""
    found, noops, here = [], [], machine()
    if not _kubectl():
        say("skipping the runbook by hand (ways a and b): kubectl is missing; run `make programs`")
        wanted = "".join(way for way in wanted if way not in "ab")
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        case = Case(options, replica, fault, Path(name))
        for number in range(runs):
            for way in _rotated(wanted if runs >= MANY else _short(wanted, number), number):
                measured, noop = await _measure_way(case.of(f"{way}{number}"), way)
                found.append(measured)
                noops += [noop] if noop else []
                say(f"{number + 1}/{runs} {NAMES[way]}: {_line(measured)}")
            yield Replacements(
                machine=here,
                kubernetes=next((walk.kubernetes for walk in found if walk.kubernetes), ""),
                etcd=next((walk.etcd for walk in found if walk.etcd), ""),
                replica=replica,
                fault=fault,
                pod_management=options.pod_management,
                database_size=options.database_size,
                noop_seconds=[round(noop, 4) for noop in noops],
                walks=found,
            )


def _short(wanted: str, number: int) -> str:
    """In a short benchmark, run the runbook as written only once: it takes a minute and is not a baseline."""
    return wanted if number == 0 else wanted.replace("a", "") or wanted


def _rotated(wanted: str, number: int) -> str:
    """Rotate the ways, so that each round starts with a different way."""
    first = number % len(wanted)
    return wanted[first:] + wanted[:first]


async def _measure_way(case: Case, way: str) -> tuple[Measurement, float | None]:
    if way == "e":
        options = case.options
        return await floor.walk(options.etcd, case.scratch, case.replica, options.database_size), None
    if way in "ab":
        return await ways.by_hand(case, complete=way == "b"), None
    if way == "f":
        return await ways.without_replacement(case), None
    return await ways.by_product(case, way)


def _line(walk: Measurement) -> str:
    words = [f"{walk.seconds:.1f} s", f"gap {walk.write_gap:.2f} s", f"{walk.restarts} restarts"]
    words += [f"{walk.requests} requests"] if walk.requests is not None else []
    return ", ".join([walk.outcome, *words])


def _kubectl() -> bool:
    try:
        return (control_plane_folder() / "kubectl").is_file()
    except MissingBinary:
        return False


def run(runs: int, options: LabOptions, *, replica: str, fault: Fault, wanted: str, name: str) -> None:
    """Run the benchmark, and save the results after each round, so that a late failure does not lose them."""

    async def measured() -> None:
        async for found in measure(runs, options, replica, fault, wanted):
            say(f"written: {save(name, found)}")

    asyncio.run(measured())

"""The ways of replacing a member. Each run gets a new lab, with a client that writes continuously."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console

from benchmarks import audit, windows
from benchmarks.floor import BASELINE_SECONDS
from benchmarks.models import Measurement, Span
from benchmarks.noop import seconds_of_one
from benchmarks.witness import Witness
from lab.binaries import control_plane_folder
from lab.client import LabClient
from lab.demo.system import DemoSystem, running_system
from lab.fixture.names import NAMESPACE, REPLICAS, USER_CLUSTER, node_of
from lab.models import Fault
from lab.options import LabOptions
from lab.runner import running_lab
from replace_etcd.cli.render.progress import Narrator
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.temporal import replacements

SCRIPT = Path(__file__).with_name("runbook.sh")
TASK_QUEUE = "benchmarks"
BY_HAND, PRODUCT = "kubectl", "replace-etcd"
FAILURE_IS_SEEN_WITHIN = 30.0
FAILED_FOR = 30.0
"""The age of the failure, in seconds, when a replacement begins: a person has to be alerted first."""
SETTLE_SECONDS = 5.0
"""How many seconds to keep waiting for three voters after the replacement has ended."""
POLL_SECONDS = 0.1
PROBING = ("preflight", "evict_failed_pod")
"""Steps that probe the failed member before the eviction. `watch_failed_member` counts as a wait in full."""
MODES: dict[str, dict[str, Any]] = {"c": {}, "d": {"pod_disruption_budget": "keep", "drain": "replica"}}


@dataclass(frozen=True)
class Case:
    """The conditions that all ways share."""

    options: LabOptions
    replica: str
    fault: Fault
    scratch: Path

    @property
    def audit_log(self) -> Path:
        """The audit log of this run's API server."""
        assert self.options.audit_log is not None  # noqa: S101 - `of` names one
        return self.options.audit_log

    def of(self, name: str) -> Case:
        """Return a copy with its own scratch directory."""
        scratch = self.scratch / name
        scratch.mkdir()
        options = self.options.model_copy(update={"audit_log": scratch / "audit.log"})
        return Case(options, self.replica, self.fault, scratch)


@dataclass
class Done:
    """The outcome and the steps that the script or the workflow itself reports."""

    outcome: str
    steps: list[tuple[str, float, float]]
    history_bytes: int | None = None
    history_events: int | None = None
    activities: int | None = None


async def by_hand(case: Case, *, complete: bool) -> Measurement:
    """Measure the runbook, carried out with kubectl."""
    async with running_lab(case.options, case.scratch / "lab") as lab:

        async def walk() -> Done:
            return await _script(case, lab, complete=complete)

        return await _measure("b" if complete else "a", case, lab, BY_HAND, walk)


async def by_product(case: Case, way: str) -> tuple[Measurement, float]:
    """Measure replace-etcd, and the duration of an empty activity on the same Temporal server."""
    async with _running(case) as system:

        async def walk() -> Done:
            return await _workflow(case, system, MODES[way])

        measured = await _measure(way, case, system.lab, PRODUCT, walk)
        return measured, await seconds_of_one(system.client)


async def without_replacement(case: Case) -> Measurement:
    """Measure the baseline: the failed member is left alone for about as long as a replacement takes."""
    async with _running(case) as system:

        async def walk() -> Done:
            await asyncio.sleep(BASELINE_SECONDS)
            return Done("left alone", [])

        return await _measure("f", case, system.lab, PRODUCT, walk)


@asynccontextmanager
async def _running(case: Case) -> AsyncIterator[DemoSystem]:
    silent = Narrator(Console(quiet=True))
    async with running_system(case.options, TASK_QUEUE, silent) as system:
        await system.until_worker_polls()
        yield system


async def _measure(
    way: str, case: Case, lab: LabClient, agent: str, walk: Callable[[], Awaitable[Done]]
) -> Measurement:
    """Destroy the member, start writing, run the replacement, and collect the measurements."""
    failed_id = next(member.id for member in await lab.members() if member.name == case.replica)
    await lab.destroy(case.replica, case.fault)
    failed = time.monotonic()
    await _until_failure_is_seen(lab, case.replica)
    await asyncio.sleep(failed + FAILED_FOR - time.monotonic())
    async with Witness(lab) as witness:
        await lab.start_traffic()
        begin = time.time()
        done = await walk()
        end = time.time()
        whole = await _wait_for_voters(witness, failed_id, begin)
    await lab.stop_traffic()
    report, seen = await lab.report(), witness.seen
    asked = audit.requests(case.audit_log, agent, begin, end)
    intolerant, never = windows.without_tolerance(seen.members, failed_id, begin, whole)
    utility = f"etcd-utility-{case.replica.rpartition('-')[2]}"
    survivors = set(REPLICAS) - {case.replica}
    waits = windows.waits(seen, case.replica, utility, node_of(case.replica))
    for name, first, last in done.steps:
        if name in PROBING:
            waits[f"the failed member's silent endpoint, in `{name}`"] = audit.silent_probes(
                asked, case.replica, first, last
            )
    probing = audit.silent_probes(asked, case.replica, begin, end)
    return Measurement(
        way=way,
        seconds=round(end - begin, 3),
        kubernetes=report.kubernetes,
        etcd=report.etcd,
        steps=[Span(name=n, begin=round(b - begin, 3), end=round(e - begin, 3)) for n, b, e in done.steps],
        outcome=done.outcome if intolerant else f"{done.outcome}; the failed member was never removed",
        write_gap=report.traffic.longest_gap_seconds,
        failed_writes=sum(report.traffic.not_acknowledged_by.get(name, 0) for name in survivors),
        lost_writes=report.judgement.lost_writes,
        restarts=report.judgement.survivor_restarts,
        without_budget=windows.without_budget(seen.budget, begin, end),
        without_tolerance=intolerant,
        never_tolerant=never,
        requests=len(asked),
        requests_by_verb=audit.by_verb(asked),
        command_seconds=round(audit.in_commands(asked, begin, end) - probing, 3),
        history_bytes=done.history_bytes,
        history_events=done.history_events,
        activities=done.activities,
        waits=waits | audit.refused_additions(asked),
    )


async def _until_failure_is_seen(lab: LabClient, replica: str) -> None:
    """Wait until the survivors have a leader and the failed pod is not Ready."""
    async with asyncio.timeout(FAILURE_IS_SEEN_WITHIN):
        while True:
            status = await lab.status()
            ready = {pod.name for pod in status.pods if pod.ready}
            if status.leader not in (None, replica) and replica not in ready:
                return
            await asyncio.sleep(POLL_SECONDS)


async def _wait_for_voters(witness: Witness, failed_id: str, begin: float) -> float:
    """Wait some seconds at most for three started voters, and return the time at which the wait ended."""
    until = time.time() + SETTLE_SECONDS
    while time.time() < until:
        spans, never = windows.without_tolerance(witness.seen.members, failed_id, begin, time.time())
        if spans and not never:
            break
        await asyncio.sleep(POLL_SECONDS)
    return time.time()


async def _script(case: Case, lab: LabClient, *, complete: bool) -> Done:
    survivor = next(name for name in REPLICAS if name != case.replica)
    words = [NAMESPACE, case.replica, node_of(case.replica), survivor, str(case.scratch)]
    path = f"{control_plane_folder()}:{os.environ['PATH']}"
    environment = {"KUBECONFIG": str(lab.kubeconfig), "PATH": path, "HOME": str(case.scratch)}
    with (case.scratch / "runbook.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            str(SCRIPT),
            *words,
            *(["complete"] if complete else []),
            env=environment,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
        try:
            code = await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
    return Done("done" if code == 0 else f"exit code {code}", _script_steps(case.scratch / "steps"))


def _script_steps(file: Path) -> list[tuple[str, float, float]]:
    """Read the script's steps. Each lasts until the next begins; the last line has the time of the end."""
    lines = [line.split(" ", 1) for line in file.read_text().splitlines()]
    begun = [(name, float(moment)) for moment, name in lines]
    return [(name, at, begun[number + 1][1]) for number, (name, at) in enumerate(begun[:-1])]


async def _workflow(case: Case, system: DemoSystem, mode: dict[str, Any]) -> Done:
    request = ReplacementRequest.model_validate(
        {"user_cluster": USER_CLUSTER, "failed_replica": case.replica, **mode}
    )
    run = await replacements.start(system.client, request, system.task_queue)
    ending = await system.while_worker_lives(replacements.ending(run))
    described = await run.describe()
    info = described.raw_description.workflow_execution_info
    steps = ending.result.steps if ending.result else []
    return Done(
        outcome=f"{ending.outcome}",
        steps=[(step.name, step.started_at.timestamp(), step.finished_at.timestamp()) for step in steps],
        history_bytes=info.history_size_bytes,
        history_events=info.history_length,
        activities=len(steps),
    )

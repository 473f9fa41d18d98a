"""Runs seeds: `python -m tests.lab.explorer --seeds 100`, or `--seed 7` to replay one.

Traffic, faults and judge do not know each other: here they meet.
"""

import argparse
import asyncio
import shutil
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from pathlib import Path

from temporalio.client import WorkflowUpdateFailedError
from temporalio.exceptions import WorkflowAlreadyStartedError
from temporalio.service import RPCError

from lab.binaries import distributed_etcd_folder, etcd_assets
from lab.nodes.tasks import cancelled
from lab.options import LabOptions
from tests.lab.explorer.actors import actors
from tests.lab.explorer.conclusion import AWAY, Conclusion, NoEnd, until_nothing_runs
from tests.lab.explorer.run_log import RunLog, removals
from tests.lab.matrix.standstill import while_it_comes_on
from tests.support.faults.judge import ClusterState, ObservedScenario
from tests.support.faults.model import Open, running_models
from tests.support.faults.observations import Watcher, ended_steps, read_cluster_state, sightings
from tests.support.faults.run_context import RunContext, run_in_lab
from tests.support.faults.schedule import CRASHES, SHARED, Fault, Moment, Schedule, schedule_of
from tests.support.faults.user_cluster import FAILED
from tests.support.faults.verdict import ending, verdict

STANDSTILL = 120.0
"""So long is a further step waited for, at which a fault may be due."""
SETTLED_WITHIN = 45.0
AGAIN = 1.0
KEPT = Path(".explorer")
COULD_NOT = (*AWAY, WorkflowUpdateFailedError, WorkflowAlreadyStartedError)


async def explore(
    schedule: Schedule, opened: AbstractAsyncContextManager[RunContext], etcd: str, directory: Path
) -> RunLog:
    """One run, from an empty system to the verdict."""
    began = time.monotonic()
    story = RunLog(schedule, etcd, lambda: time.monotonic() - began)
    try:
        async with opened as context:
            began = time.monotonic()
            await _play(context, schedule, story)
            context.is_as_new = story.clean and not story.excuses().budget_lost
    except Exception as error:
        trace = "".join(traceback.format_exception(error)[-3:])
        story.findings.append(f"the run broke off: {trace}")
    finally:
        story.seconds = time.monotonic() - began
        story.keep(directory)
    return story


async def _play(context: RunContext, schedule: Schedule, story: RunLog) -> None:
    context.replica, context.request = schedule.replica, schedule.request
    await context.lab.start_traffic(2)
    async with asyncio.timeout(STANDSTILL):
        while not (members := await context.lab.members()):  # noqa: ASYNC110 - an election announces nothing
            await asyncio.sleep(AGAIN)
    old_member_id = next(member.id for member in members if member.name == schedule.replica)
    await context.lab.destroy(schedule.replica, schedule.damage)
    evidence = await context.lab.evidence()  # its member list is empty where the leader has just died
    before = await read_cluster_state(context, evidence.model_copy(update={"members": members}))
    watcher = Watcher(context, story.clock)
    watching = asyncio.create_task(watcher.watch())
    try:
        story.tell(f"started, run {await context.start()}")
        await _carry_out(context, schedule, story)
        await Conclusion(context, story, old_member_id).reach()
        await context.lab.stop_traffic()
        keeps = schedule.request.get("pod_disruption_budget") == "keep"
        story.findings = await _judge(context, story, watcher, before, old_member_id, keeps)
    except NoEnd as no_end:
        story.findings.append(str(no_end))
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)


async def _carry_out(context: RunContext, schedule: Schedule, story: RunLog) -> None:
    """Every fault at its moment; one whose moment has not come when nothing runs, or nothing new, is left out."""
    faults = [asyncio.create_task(_one(context, story, *item)) for item in schedule.faults]
    acting = asyncio.create_task(asyncio.wait(faults))
    over = asyncio.create_task(until_nothing_runs(context))
    first = asyncio.wait({acting, over}, return_when=asyncio.FIRST_COMPLETED)
    try:
        with suppress(TimeoutError):
            await while_it_comes_on(first, lambda: len(context.requests.counts), standstill=STANDSTILL)
    finally:
        await cancelled(over, acting, *faults)
    for task in faults:
        if not task.cancelled():
            task.result()
    story.tell("every fault is lifted")


async def _one(context: RunContext, story: RunLog, moment: Moment, fault: Fault) -> None:
    await context.reach(moment)
    story.acted(fault)
    try:
        became = await actors()[fault.kind](context, fault)
    except COULD_NOT as error:
        became = f"could not: {type(error).__name__} {error}"
    story.became(fault, became)


async def _judge(
    context: RunContext,
    story: RunLog,
    watcher: Watcher,
    before: ClusterState,
    old_member_id: str,
    keeps_budget: bool,
) -> list[str]:
    """What is to come back may take a moment; what must never have happened is found all the same."""
    findings = [""]
    end = time.monotonic() + SETTLED_WITHIN
    while findings and time.monotonic() < end:
        evidence = await context.lab.evidence()
        seen = ObservedScenario(
            failed=context.replica,
            old_member_id=old_member_id,
            before=before,
            after=await read_cluster_state(context, evidence),
            outcome=ending([member.id for member in evidence.members], old_member_id),
            removed=tuple(removals(context.requests.commands)),
            sightings=sightings(evidence),
            acknowledged=frozenset(evidence.acknowledged),
            read={name: frozenset(keys) for name, keys in evidence.read.items()},
            in_place=context.request.get("procedure") == "in-place",
        )
        try:
            watcher.observations.ended = await ended_steps(
                context.client, context.place.namespace, watcher.observations.entries
            )
        except RPCError as error:  # a busy development server forgets its namespace for some seconds
            findings = [f"Temporal does not tell the histories: {error}"]
        else:
            findings = verdict(seen, watcher.observations, story.excuses(), keeps_budget=keeps_budget)
            findings += evidence.clients.findings()
        await asyncio.sleep(AGAIN if findings else 0)
    return findings


def main(words: list[str] | None = None) -> int:
    """Exit code 1 where a seed has found something."""
    wanted = _arguments(words)
    seeds = [wanted.seed] if wanted.seed is not None else range(wanted.first, wanted.first + wanted.seeds)
    stories = asyncio.run(_explore_all(seeds, wanted))
    outcomes = Counter(story.outcomes[-1] if story.outcomes else "none" for story in stories)
    faults = Counter(kind for story in stories for kind in story.done)
    failed = [story.schedule.seed for story in stories if not story.clean]
    _say(f"{len(stories) - len(failed)} of {len(stories)} seeds ran clean; outcomes: {dict(outcomes)}")
    _say(f"faults: {dict(faults.most_common())}")
    for seed in failed:
        _say(f"replay with: make explore SEED={seed}")
    return 1 if failed else 0


def _arguments(words: list[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="explorer", description=__doc__)
    parser.add_argument("--seeds", type=int, default=10, help="how many")
    parser.add_argument("--first", type=int, default=1, help="the first of them")
    parser.add_argument("--seed", type=int, help="this one alone")
    parser.add_argument(
        "--etcd", type=Path, help="folder with etcd and etcdctl; none: by turns, what is there"
    )
    parser.add_argument(
        "--model", action="store_true", help="a model of etcd, many user clusters in one admin cluster"
    )
    parser.add_argument("--kubernetes", choices=("simulated", "real"), default="simulated")
    parser.add_argument("--jobs", type=int, default=2, help="how many at a time")
    parser.add_argument("--keep", type=Path, default=KEPT, help="where stories and logs of failures are kept")
    return parser.parse_args(words)


async def _explore_all(seeds: Iterable[int], wanted: argparse.Namespace) -> list[RunLog]:
    turns = asyncio.Semaphore(wanted.jobs)

    async def in_turn(seed: int, explore_one: Callable[[int, Path], Awaitable[RunLog]]) -> RunLog:
        async with turns:
            with tempfile.TemporaryDirectory(prefix="explorer-") as directory:
                story = await explore_one(seed, Path(directory))
                _say(story.line())
                if not story.clean:
                    _say(story.text())
                    shutil.copytree(directory, wanted.keep / str(seed), dirs_exist_ok=True)
        return story

    if not wanted.model:
        return await asyncio.gather(*(in_turn(seed, partial(_in_a_lab, wanted)) for seed in seeds))
    with tempfile.TemporaryDirectory(prefix="explorer-") as shared:
        async with running_models(Path(shared), wanted.jobs) as opened:
            return await asyncio.gather(*(in_turn(seed, partial(_with_a_model, opened)) for seed in seeds))


async def _in_a_lab(wanted: argparse.Namespace, seed: int, directory: Path) -> RunLog:
    etcd = wanted.etcd or _etcd_of(seed)
    oldest = etcd == distributed_etcd_folder()
    schedule = schedule_of(seed, without=CRASHES if oldest else ())
    options = LabOptions(etcd=etcd, kubernetes=wanted.kubernetes, pod_management=schedule.pod_management)
    context = run_in_lab(options, directory)
    return await explore(schedule, context, "3.5.1" if oldest else etcd.name, directory)


async def _with_a_model(opened: Open, seed: int, directory: Path) -> RunLog:
    schedule = schedule_of(seed, without=SHARED, replicas=[FAILED])
    return await explore(schedule, opened(schedule), "model", directory)


def _etcd_of(seed: int) -> Path:
    """The releases by turns; those of ETCD_ASSETS, else the one of the package."""
    folders = [folder for folder in etcd_assets() if not folder.name.startswith("3.4.")]
    return folders[seed % len(folders)] if folders else distributed_etcd_folder()


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()

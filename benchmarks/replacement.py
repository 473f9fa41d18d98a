"""A replacement in place on real kubelets: `start --yes` against a script without any check."""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

from benchmarks.client import writing
from benchmarks.command import Run, needs_disk, timed, timing_of
from benchmarks.models import Comparison, machine, save
from benchmarks.say import say
from lab.fixture.names import NAMESPACE, REPLICAS
from lab.observe import is_ready
from tests.support.backends.real_nodes import FAILED, RealNodesBackend, eventually, real_nodes_backend

SCRIPT = Path(__file__).with_name("in_place.sh")
START = ("start", "-n", NAMESPACE, "--procedure", "in-place", "--yes")
RESTARTS = 2
"""After these, Kubernetes has recorded the failure for ten seconds, as it has before any person arrives."""
SURVIVORS = [each for each in REPLICAS if each != FAILED]
WARM_UP = "rm -f saved.db; sync -f .; cat member/snap/db >/dev/null"
"""Otherwise the files of one run would push the databases out of the page cache, and slow down the next run."""


async def _replaced(backend: RealNodesBackend, size: str, *words: str, **how: Any) -> Run:
    """With data, the goal is the third voter; without, it is that voter in its own Ready pod."""
    await eventually(lambda: _are_healthy(backend), "three healthy members")
    old_member = await backend.member_id()
    for survivor in SURVIVORS:
        await backend.on_volume(WARM_UP, survivor)
    await backend.damage()
    failed = await backend.until_pod(
        lambda pod: pod["status"]["containerStatuses"][0]["restartCount"] >= RESTARTS
    )

    async def has_third_voter() -> bool:
        voters = [each.id for each in await backend.lab.members() if each.started and not each.learner]
        return len(voters) == len(REPLICAS) and old_member not in voters

    async def has_ready_pod() -> bool:
        """Both ways promote the member before its next pod starts."""
        pod = await backend.pod(FAILED)
        return bool(pod) and pod["metadata"]["uid"] != failed["metadata"]["uid"] and is_ready(pod)

    async with writing(backend.lab, SURVIVORS) as writes:
        run = await timed(backend, words, has_ready_pod if size == "0" else has_third_voter, **how)
    return replace(run, writes=writes)


async def _are_healthy(backend: RealNodesBackend) -> bool:
    return sum(member.healthy for member in (await backend.lab.status()).members) == len(REPLICAS)


async def _compare(runs: int, size: str, *, with_link: bool) -> Comparison:
    """With data, the script also saves a snapshot, and leaves the file on a survivor's volume."""
    here = machine()
    script, near, far = list[Run](), list[Run](), list[Run]()
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with real_nodes_backend(Path(name), database_size=size, on_disk=needs_disk(size)) as backend:
            for _ in range(runs):
                words = (NAMESPACE, *(["snapshot"] if size != "0" else []))
                script.append(await _replaced(backend, size, *words, script=SCRIPT))
                near.append(await _replaced(backend, size, *START))
                if with_link:
                    far.append(await _replaced(backend, size, *START, is_far=True))
    return Comparison(
        machine=here,
        size=size,
        script=timing_of(script),
        command=timing_of(near),
        through_link=timing_of(far),
    )


def run(runs: int, size: str, *, with_link: bool) -> None:
    """Run the benchmark, and save the result."""
    say(f"written: {save(f'replacement-{size}', asyncio.run(_compare(runs, size, with_link=with_link)))}")

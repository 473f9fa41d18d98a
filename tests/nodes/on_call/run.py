"""Plays many seeds at the same time in one lab, and prints a row for each."""

import argparse
import asyncio
import signal
import sys
import tempfile
import time
from collections import Counter
from dataclasses import fields
from pathlib import Path

from lab.kube_client import KubeClient
from tests.nodes.on_call.ground import Ground, releases
from tests.nodes.on_call.incidents import INCIDENTS, draw
from tests.nodes.on_call.installation import Installation
from tests.nodes.on_call.judge import Verdict
from tests.nodes.on_call.seed import Seed
from tests.support.backends.real_nodes import WITHIN, real_nodes_backend

OWN_PROGRAMS = Path(sys.executable).parent


async def explore(backend, drawn, out, *, at_once, programs=OWN_PROGRAMS):
    """Yield each seed's `Played` when it ends. `drawn` has the installation and the incidents of each seed."""
    places = asyncio.Semaphore(at_once)

    async def play(ground, number):
        async with places:
            return await Seed(ground, number, *drawn[number], programs, out).play()

    with tempfile.TemporaryDirectory(prefix="on-call-") as directory:
        async with KubeClient.from_kubeconfig(backend.lab.kubeconfig, timeout=WITHIN) as kube:
            ground = Ground(backend, kube, Path(directory))
            await ground.prepare()
            tasks = [asyncio.create_task(play(ground, number)) for number in drawn]
            try:
                for task in asyncio.as_completed(tasks):
                    yield await task
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)


async def _run(options, drawn):
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    began = time.monotonic()
    programs = options.product.resolve() / ".venv" / "bin" if options.product else OWN_PROGRAMS
    out = options.out or Path(tempfile.mkdtemp(prefix="on-call-"))
    print(f"The transcripts are in {out}.", flush=True)
    spare_nodes = min(2, sum(installation.has_own_node for installation, _ in drawn.values()))
    counts = Counter()
    with tempfile.TemporaryDirectory(prefix="on-call-") as directory:
        async with real_nodes_backend(Path(directory), spare_nodes=spare_nodes) as backend:
            async for played in explore(backend, drawn, out, at_once=options.at_once, programs=programs):
                counts[played.verdict] += 1
                print(played, flush=True)
                with (out / "rows.txt").open("a") as rows:
                    rows.write(f"{played}\n")
    by_verdict = ", ".join(f"{counts[verdict]} {verdict}" for verdict in Verdict)
    print(f"{len(drawn)} seeds in {(time.monotonic() - began) / 60:.1f} minutes: {by_verdict}")
    return 0 if counts[Verdict.CURED] == len(drawn) else 1


def seeds(text):
    ranges = [part.partition("-") for part in text.split(",")]
    return [seed for first, _, last in ranges for seed in range(int(first), int(last or first) + 1)]


def incidents(text):
    names = text.split("+")
    if unknown := [name for name in names if name not in INCIDENTS]:
        raise argparse.ArgumentTypeError(
            f"there is no incident {unknown[0]}; there are {', '.join(INCIDENTS)}"
        )
    return names


def values(text):
    known = [field.name for field in fields(Installation)]
    given = dict(part.split("=") for part in text.split(","))
    if unknown := [name for name in given if name not in known]:
        raise argparse.ArgumentTypeError(f"there is no value {unknown[0]}; there are {', '.join(known)}")
    words = {"yes": True, "no": False}
    return {name: int(value) if value.isdigit() else words.get(value, value) for name, value in given.items()}


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.nodes.on_call", description=__doc__)
    parser.add_argument("--seeds", type=seeds, default="1-10", help="such as 7, or 1-30,42")
    parser.add_argument("--at-once", type=int, default=8, help="seeds that are played at the same time")
    parser.add_argument("--product", type=Path, help="a checkout with a .venv, instead of this one")
    parser.add_argument("--out", type=Path, help="folder for the transcripts")
    parser.add_argument("--incidents", type=incidents, default=(), help="such as low-memory+restart-all")
    parser.add_argument("--installation", type=values, help="such as members=3,tls=yes,probes=exec")
    parser.add_argument("--list", action="store_true", help="only print what the seeds draw")
    options = parser.parse_args()
    if options.product and not (options.product / ".venv/bin/kubectl-replace_etcd").exists():
        parser.error(f"{options.product} has no .venv with the product; run `make setup` there")
    try:
        drawn = {
            seed: draw(seed, list(releases()), options.incidents, options.installation)
            for seed in options.seeds
        }
    except ValueError as error:
        parser.error(str(error))
    if options.list:
        for seed, (installation, names) in drawn.items():
            print(f"{seed:4}  {'+'.join(names):28}  {installation}")
        return 0
    try:
        return asyncio.run(_run(options, drawn))
    except KeyboardInterrupt, asyncio.CancelledError:
        return 130

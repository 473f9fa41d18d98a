"""Runs seeds, and counts how they end."""

import argparse
import asyncio
import random
import shutil
import signal
import tempfile
import traceback
from collections import Counter
from contextlib import contextmanager, nullcontext
from itertools import groupby
from pathlib import Path
from unittest import mock

from lab.binaries import etcd_assets
from replace_etcd.recovery import examination, files
from tests.robustness.power_cut.fates import volumes_of
from tests.robustness.power_cut.judge import Outcome, Problem
from tests.robustness.power_cut.life import SHORT_LEASE, recording_of
from tests.robustness.power_cut.trial import Trial, try_recovery

SEEDS_PER_RECORDING = 10


@contextmanager
def as_if_large():
    """Let the product take the shorter ways that it takes for large databases and full logs."""
    with mock.patch.object(examination, "SLOW_TO_OPEN", 0), mock.patch.object(files, "FIRST_WINDOW", 4096):
        yield


async def try_seed(seed, recording, directory):
    volumes = await volumes_of(recording, random.Random(seed), directory)
    open_seconds = SHORT_LEASE + 2 if recording.has_short_leases and seed % 3 == 0 else 0
    try:
        with as_if_large() if seed % 4 else nullcontext():
            return await try_recovery(
                recording.cluster.release, volumes, directory, open_seconds=open_seconds
            )
    except Exception:  # one seed's exception is a finding, and the other seeds still count
        return Trial(
            "exception",
            [Problem("exception", traceback.format_exc())],
            Outcome(),
            "; ".join(map(str, volumes)),
        )


async def explore(seeds, directory):
    """Return the trial of each seed, on etcd 3.5 to 3.7. The directories of a seed that is wrong stay."""
    by_series = {each.name.rpartition(".")[0]: each for each in etcd_assets() if (each / "etcdutl").exists()}
    trials = {}
    for number, group in groupby(seeds, key=lambda seed: seed // SEEDS_PER_RECORDING):
        async with recording_of(number, [*by_series.values()], directory / "recording") as recording:
            cluster = recording.cluster
            print(
                f"{cluster.size} members on etcd {cluster.release.name}: {', '.join(recording.episodes)}",
                flush=True,
            )
            for seed in group:
                trials[seed] = await try_seed(seed, recording, directory / str(seed))
                print(f"seed {seed}: {trials[seed]}", flush=True)
                if not trials[seed].problems:
                    shutil.rmtree(directory / str(seed))
        shutil.rmtree(directory / "recording")
    return trials


def summary(trials):
    verdicts = Counter(each.verdict for each in trials.values())
    lines = [f"{count:4} {verdict}" for verdict, count in verdicts.most_common()]
    for kind in sorted({problem.kind for each in trials.values() for problem in each.problems}):
        seeds = [
            seed for seed, each in trials.items() if any(problem.kind == kind for problem in each.problems)
        ]
        lines.append(f"{len(seeds):4} WRONG, {kind}: seeds {seeds}")
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser(
        description="Cut the power of real etcd clusters, and judge their recovery."
    )
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    options, directory = parser.parse_args(), Path(tempfile.mkdtemp(prefix="power-cut-"))
    # So that every etcd is ended, also in a background job, which ignores SIGINT.
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    signal.signal(signal.SIGINT, signal.default_int_handler)
    trials = asyncio.run(explore(range(options.seed, options.seed + options.seeds), directory))
    print(summary(trials))
    if wrong := sum(bool(each.problems) for each in trials.values()):
        print(f"{wrong} of {len(trials)} seeds are wrong; their files are in {directory}")
        return 1
    print(f"None of {len(trials)} seeds is wrong.")
    directory.rmdir()
    return 0

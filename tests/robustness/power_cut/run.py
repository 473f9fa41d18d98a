"""Plays seeds, and counts how they end."""

import argparse
import asyncio
import random
import shutil
import signal
import tempfile
from collections import Counter
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import aiohttp

from lab.binaries import etcd_assets
from replace_etcd.recovery import choice
from tests.robustness.power_cut import judge
from tests.robustness.power_cut.fates import volumes_of
from tests.robustness.power_cut.recording import record
from tests.robustness.power_cut.recovery import recover

SEEDS_PER_RECORDING = 10
WHOLE, STATED, PERSON, NOTHING = (
    "recovered whole",
    "with a stated loss",
    "left to a person",
    "no data is left",
)


@dataclass
class Played:
    seed: int
    outcome: str
    problems: list
    story: str

    def __str__(self):
        return f"seed {self.seed}: {self.outcome}; {self.story}" + "".join(
            f"\n  WRONG: {each}" for each in self.problems
        )


async def play_seed(seed, recording, directory, session):
    """Where a person has to choose, choose the main history as the plan advises, and judge that, too."""
    release, volumes = recording.release, volumes_of(recording, random.Random(seed), directory)
    spared = {
        each.name: judge.spared_writes(volumes, each, release) for each in (recording.main, recording.own)
    }
    found, keys = await recover(release, directory, recording.size, session)
    history_of, problems = {each.pod: each.history for each in volumes}, []
    histories = choice.histories([*found.candidates.values()])
    if is_asked := len(histories) > 1:
        offered = [each.name for each in map(choice.newest_of, histories) if each]
        sound = [
            each.pod
            for each in volumes
            if each.history is recording.main and "database torn" not in each.fate
        ]
        if wanted := next((pod for pod in offered if pod in sound), None):
            found, keys = await recover(release, directory, recording.size, session, wanted)
        else:
            spared = Counter()
    source = found.source
    history = history_of[source.name] if source else recording.main
    if source and not is_asked:
        other = recording.own if history is recording.main else recording.main
        shared = sum(a == b for a, b in zip(history.writes, other.writes, strict=False))
        problems += [f"{other.name} was set aside without a question"] * (spared[other.name] > shared)
    loss = found.loss(source) if source else None
    problems += judge.problems_of(volumes, history, spared[history.name], keys, loss)
    is_whole = keys is not None and (judge.restored_writes(keys, history) or 0) >= history.acknowledged
    outcome = PERSON if is_asked else NOTHING if keys is None else WHOLE if is_whole else STATED
    if keys is not None and judge.restored_writes(keys, history) is None:
        outcome = "damaged, as stated" if loss.damaged else "damaged, which no spared file could show"
    fates = ", ".join(each.fate for each in volumes)
    said = f"{choice.describe(source).removesuffix(': ')}; {loss}" if source else "no source"
    if problems:
        said += "".join(f"\n  {each!r}" for each in found.candidates.values())
    return Played(seed, outcome, problems, f"etcd {release.name}: {fates} -> {said}")


async def play(seeds, directory, report=print):
    """Play these seeds on etcd 3.5 to 3.7. The directories of a seed that is wrong stay."""
    releases, played = [each for each in etcd_assets() if (each / "etcdutl").exists()], []
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=60)) as session:
        for number, group in groupby(seeds, key=lambda seed: seed // SEEDS_PER_RECORDING):
            recording = await record(number, releases, directory / "recording", session)
            for seed in group:
                played.append(await play_seed(seed, recording, directory / str(seed), session))
                report(played[-1])
                if not played[-1].problems:
                    shutil.rmtree(directory / str(seed))
            shutil.rmtree(recording.directory)
    return played


def main():
    parser = argparse.ArgumentParser(
        description="Cut the power of real etcd clusters, and judge their recovery."
    )
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    options, directory = parser.parse_args(), Path(tempfile.mkdtemp(prefix="power-cut-"))
    signal.signal(
        signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT)
    )  # so that every etcd is ended
    signal.signal(signal.SIGINT, signal.default_int_handler)
    played = asyncio.run(play(range(options.seed, options.seed + options.seeds), directory))
    wrong = [each.seed for each in played if each.problems]
    print(
        ", ".join(f"{count} {outcome}" for outcome, count in Counter(each.outcome for each in played).items())
    )
    print(f"Wrong: seeds {wrong}; their files are in {directory}" if wrong else "No seed is wrong.")
    if not wrong:
        directory.rmdir()
    return int(bool(wrong))

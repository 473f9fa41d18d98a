"""Recovers damaged volumes and judges the result: the last part of each seed and of each scripted case."""

from dataclasses import dataclass

from tests.robustness.power_cut.evidence import remains_of
from tests.robustness.power_cut.judge import Judge, Outcome
from tests.robustness.power_cut.recovery import recover


@dataclass
class Trial:
    verdict: str
    problems: list
    outcome: Outcome
    fates: str

    def __str__(self):
        problems = "".join(f"\n  WRONG: {each.kind}: {each.detail}" for each in self.problems)
        losses = "".join(f"\n  from {each.pod}: {each.loss}" for each in self.outcome.restores)
        return f"{self.verdict} ({self.fates})" + (problems and problems + losses + self.outcome.account)


async def try_recovery(release, volumes, directory, *, open_seconds=0):
    judge = Judge(remains_of(volumes))
    outcome = await recover(release, directory, len(volumes), open_seconds=open_seconds)
    return Trial(judge.verdict(outcome), judge.problems(outcome), outcome, "; ".join(map(str, volumes)))

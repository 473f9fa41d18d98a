"""A case of a workflow. In a *sweep*, each step of the usual case in turn is disturbed."""

import asyncio
from dataclasses import dataclass

from replace_etcd.models.reset import ResetExamined
from tests.unit.wiring.in_memory_temporal import Fails, Run
from workflows.recover_etcd import RecoverEtcd

SWEEPS = {"fails": Fails(), "is aborted": "abort", "loses the record": Fails("LockLost"), "is reset": "reset"}


@dataclass(frozen=True)
class Case:
    procedure: str
    name: str
    given: tuple
    sweep: str = ""

    def __str__(self):
        return f"{self.procedure}: {self.name}"

    @property
    def subject(self):
        return f"workflows/{self.procedure}"

    @property
    def usual(self):
        return f"{self.procedure}: as usual"

    def transcript(self):
        undisturbed = Run().run(self)
        if not self.sweep:
            return undisturbed.lines
        lines = []
        for number, step in enumerate(undisturbed.steps, start=1):
            run = Run().run(self, {number: SWEEPS[self.sweep]})
            later = run.steps[number:]
            words = ["the usual steps"] if later == undisturbed.steps[number:] else later
            is_cancelled = f"{step} is cancelled" in run.lines
            lines.append(
                f"{step}{' (cancelled)' * is_cancelled}: {', '.join(words) or 'no step'}; {run.result.outcome.value}"
            )
        return lines


def cases(subject, *usual, also=None, sweeps=("fails", "is aborted")):
    return [
        Case(subject, "as usual", usual),
        *(Case(subject, name, (*usual, *more)) for name, more in (also or {}).items()),
        *(Case(subject, f"each step {name}", usual, name) for name in sweeps),
    ]


def disturbed_by(event, result, *, seconds=0):
    """Return the result of one turn of a step, during which somebody resets the workflow, or sends an answer."""

    async def disturbed(run, input):
        if seconds:
            await asyncio.sleep(seconds)
        await run.happen(event)
        return result(run, input)

    return disturbed


def examine_reset(run, _):
    kind = "recovery" if run.workflow is RecoverEtcd else "replacement"
    return ResetExamined(furthest=run.record, **({kind: run.target} if run.record else {}))

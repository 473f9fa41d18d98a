"""A situation as a row of a table, and how it is run: produce it, plan, replace unless refused, and judge."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

import pytest

from lab import judge
from lab.fixture.names import NAMESPACE
from lab.real_nodes.models import Reset
from replace_etcd.cli.exits import Exit
from tests.nodes.evidence import save_evidence
from tests.support.backends.real_nodes import FAILED, POLL, cli, reset
from tests.support.faults.observations import sightings
from tests.support.product import WITHIN, ProductHarness

EVIDENCE = "REPLACE_ETCD_TEST_EVIDENCE"
"""A folder in which to save what Kubernetes, etcd and the plan said in each situation."""
LIMITS = {"drain": 120, "rejoin": 120}
"""Seconds; with the defaults, a run that cannot succeed would wait half an hour before it holds."""


@dataclass(frozen=True)
class Situation:
    """One row of `make test-nodes`."""

    name: str
    produce: Callable[[ProductHarness], Awaitable[None]]
    """Brings a healthy user cluster into the situation, and returns only when it has seen that state."""
    verdict: Literal["replaced", "refused"] | None = None
    """None: any verdict that keeps the promise."""
    says: tuple[str, ...] = ()
    """Words that the plan must contain."""
    never_says: tuple[str, ...] = ()
    cluster: Reset = field(default_factory=Reset)
    """How the healthy user cluster differs from the usual one: the newest etcd, `Parallel`."""
    writes: bool = True
    """Whether a writer runs from before the situation until the judgement."""
    failed: str = FAILED
    also_failed: tuple[str, ...] = ()
    """Further members that crash again and again: their restarts are not the product's doing."""
    user_cluster: str = NAMESPACE
    """Another namespace for a chart; the lab's writer and judge know only its own user cluster."""
    needs: tuple[str, ...] = ()
    in_ci: bool = False

    def parameter(self):
        """The row as a parameter of a test."""
        needs = [pytest.mark.needs(*self.needs), pytest.mark.tier("ci" if self.in_ci else "all")]
        return pytest.param(self, id=self.name, marks=needs)


@dataclass(frozen=True)
class Played:
    """What the product said and did."""

    plan: str
    verdict: str
    """`refused`, `held`, or the outcome of the replacement."""
    reason: str = ""
    removed: bool = False
    """Whether a member that was listed before the run is no longer listed."""

    @property
    def sentence(self):
        """The plan's first line."""
        return self.plan.strip().partition("\n")[0]


async def produce(product, situation):
    """Bring a new user cluster into the situation."""
    await reset(product, situation.cluster)
    if situation.writes:
        await product.lab.start_traffic()
    await situation.produce(product)


async def play(product, situation):
    """Plan, and replace unless the plan refuses."""
    folder = Path(os.environ[EVIDENCE], situation.name) if EVIDENCE in os.environ else None
    if folder:
        await save_evidence(product, folder, situation.user_cluster)
    code, plan = await cli(product, "plan", "--user-cluster", situation.user_cluster, "--verbose")
    if folder:
        (folder / "plan.txt").write_text(plan)
    if code != Exit.OK:
        return Played(plan, "refused" if code == Exit.REFUSED else f"exit code {code}")
    handle = await product.start(user_cluster=situation.user_cluster, limits=LIMITS)
    async with asyncio.timeout(WITHIN):
        while True:
            progress = await product.progress(handle)
            if progress.outcome or progress.waiting_for:
                break
            await asyncio.sleep(4 * POLL)
    if progress.outcome:
        await product.result(handle)
    removed = any(step.name == "remove_member" and not step.error for step in progress.steps)
    return Played(plan, str(progress.outcome or "held"), progress.reason, removed)


def broken_promises(situation, played, before, after):
    """What the run has made worse, from the lab's evidence before and after it; empty if nothing."""
    wrong = []
    gone = {member.id for member in before.members} - {member.id for member in after.members}
    # The lab takes the first member list that it gets, which may be that of a member with a cluster of its own.
    is_of_one_cluster = min(len(before.members), len(after.members)) != 1
    if played.verdict != "replaced" and (played.removed or (gone and is_of_one_cluster)):
        wrong.append(f"a member was removed, and the run ended as {played.verdict}: {played.reason}")
    # What happened to the pods while the situation was produced is not the product's doing.
    latest = {seen.pod: seen for seen in sightings(before)}
    since = [
        *(seen for seen in latest.values() if not seen.deleted),
        *sightings(after)[len(before.sightings) :],
    ]
    since = [seen for seen in since if seen.pod not in situation.also_failed]
    if restarted := judge.restarts(since, situation.failed):
        wrong.append(f"survivors were restarted: {restarted}")
    if played.verdict == "replaced" and situation.user_cluster == NAMESPACE:
        voters = [member.name for member in after.members if member.started and not member.learner]
        if (
            len(voters) != len(after.members)
            or len(after.read) != len(voters)
            or situation.failed not in voters
        ):
            wrong.append(
                f"not every member is a voter that answers: {after.members}, read {sorted(after.read)}"
            )
        if lost := judge.lost_anywhere(after.acknowledged, after.read):
            wrong.append(f"{lost} acknowledged writes are lost")
    return wrong

"""Checks an end-to-end replacement with the judges of the fault tests, which do not know what faults were injected.

The judge of the fault matrix checks the final state, and that of the explorer checks the states in between.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from temporalio.client import Client

from lab.client import LabClient
from lab.kube_client import KubeClient
from lab.models import Evidence
from lab.nodes.tasks import cancelled
from replace_etcd.models.result import Outcome
from tests.support.faults.judge import ClusterState, ObservedScenario
from tests.support.faults.observations import (
    Observations,
    View,
    Watcher,
    ended_steps,
    read_cluster_state,
    sightings,
)
from tests.support.faults.verdict import Excuses, verdict

FAILED = "kube-etcd-1"
WITHOUT_THE_SERVER = 5.0
"""The timeout for reading from a frozen API server; a later answer would be out of date."""


@asynccontextmanager
async def judged(lab: LabClient, temporal: Client | None = None, failed: str = FAILED) -> AsyncIterator[None]:
    """Observe the block, in which a healthy member fails and is replaced; assert that the judge finds no violation.

    `temporal` is the client from which the histories of the replacements are read, if there are any.
    """
    async with KubeClient.from_kubeconfig(lab.kubeconfig, timeout=WITHOUT_THE_SERVER) as kube:
        view = View(lab, kube)
        before = await read_cluster_state(view, await lab.evidence())
        watcher = Watcher(view, time.monotonic)
        watching = asyncio.create_task(watcher.watch())
        try:
            yield
            assert not watching.done(), "the judge must not have looked away"
        finally:
            await cancelled(watching)
        await lab.stop_traffic()
        evidence = await lab.evidence()
        scenario = await _observed_scenario(view, evidence, failed, before, watcher.observations)
        if temporal:
            watcher.observations.ended = await ended_steps(
                temporal, view.place.namespace, watcher.observations.entries
            )
    wrong = (
        verdict(scenario, watcher.observations, Excuses(), keeps_budget=False) + evidence.clients.findings()
    )
    assert not wrong, "; ".join(wrong)


async def _observed_scenario(
    view: View, evidence: Evidence, failed: str, before: ClusterState, observations: Observations
) -> ObservedScenario:
    after = await read_cluster_state(view, evidence)
    listed = (before.members, *(sample.members for sample in observations.samples))
    ever = {member.id for members in listed for member in members}
    return ObservedScenario(
        failed=failed,
        old_member_id=next(member.id for member in before.members if member.name == failed),
        before=before,
        after=after,
        outcome=Outcome.REPLACED,
        removed=tuple(ever - {member.id for member in after.members}),
        sightings=sightings(evidence),
        acknowledged=frozenset(evidence.acknowledged),
        read={name: frozenset(keys) for name, keys in evidence.read.items()},
    )

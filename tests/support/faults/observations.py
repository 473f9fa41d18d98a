"""Collects observations during a run and at its end. This module does not judge, and does not know the faults."""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import aiohttp
from temporalio.client import Client

from lab.client import LabClient, LabError
from lab.fixture.names import DISRUPTION_BUDGET, REPLICAS, STATEFUL_SET
from lab.judge import Sighting
from lab.kube_client import ApiError, Json, KubeClient
from lab.models import Evidence, Member
from replace_etcd.models.steps import GENERATION
from replace_etcd.stored import record_from
from tests.support.faults.judge import ClusterState, Listed, Pod
from tests.support.faults.run_context import Place, RunContext
from tests.support.faults.user_cluster import OWN, RECORD, UTILITY, flag_in, is_ready, reason_in

PERIOD = 0.5
RETRY = 0.1
AWAY = (ApiError, LabError, aiohttp.ClientError, TimeoutError, OSError)


@dataclass(frozen=True)
class Sample:
    """The pod template and the PDB at one moment, and the member list read right afterwards."""

    at: float
    flag: str
    strategy: Json
    has_budget: bool
    members: tuple[Listed, ...]
    """Empty where no quorum answered."""


@dataclass(frozen=True)
class Entry:
    """One version of the record. It was written at `made`, and its attempt may send changes up to `until`."""

    uid: str
    chain: str
    attempt: str
    until: float
    made: float
    order: str = ""


@dataclass
class Observations:
    """All observations of one run."""

    samples: list[Sample] = field(default_factory=list)
    entries: list[Entry] = field(default_factory=list)
    ended: frozenset[str] = frozenset()
    """The steps, named by `step_key`, that have ended with a result."""


@dataclass(frozen=True)
class View:
    """The clients and the location that are needed to observe a user cluster."""

    lab: LabClient
    kube: KubeClient
    place: Place = field(default_factory=Place)


class Watcher:
    """Samples the user cluster and follows its record, and continues after read errors."""

    def __init__(self, context: RunContext | View, clock: Callable[[], float]) -> None:
        self._lab = context.lab
        self._kube = context.kube
        self._namespace = context.place.namespace
        self._clock = clock
        self.observations = Observations()

    async def watch(self) -> None:
        """Observe until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._sample_repeatedly())
            group.create_task(self._follow_record())

    async def _sample_repeatedly(self) -> None:
        while True:
            with suppress(*AWAY):
                self.observations.samples.append(await self._sample())
            await asyncio.sleep(PERIOD)

    async def _sample(self) -> Sample:
        kube, at = self._kube, self._clock()
        stateful_set = await kube.get("statefulsets", STATEFUL_SET, self._namespace)
        budget = await kube.find("poddisruptionbudgets", DISRUPTION_BUDGET, self._namespace)
        members = await self._lab.members()
        spec = stateful_set["spec"]
        flag = flag_in(spec["template"]["spec"])
        return Sample(at, flag, spec["updateStrategy"], budget is not None, listed(members))

    async def _follow_record(self) -> None:
        while True:
            with suppress(*AWAY):
                await self._follow_once(self._kube)
            await asyncio.sleep(RETRY)

    async def _follow_once(self, kube: KubeClient) -> None:
        found = await kube.request("GET", f"/api/v1/namespaces/{self._namespace}/configmaps")
        for item in found["items"]:
            self._take("ADDED", item)
        version = found["metadata"]["resourceVersion"]
        async for kind, item in kube.watch("configmaps", self._namespace, resourceVersion=version):
            self._take(kind, item)

    def _take(self, kind: str, item: Json) -> None:
        if item["metadata"]["name"] != RECORD or kind == "DELETED":
            return
        record = record_from(item["data"])
        entry = Entry(
            uid=item["metadata"]["uid"],
            chain=record.first_run_id,
            attempt=record.attempt,
            until=record.until.timestamp(),
            made=record.updated_at.timestamp(),
            order=step_key(record.run_id, record.generation),
        )
        if entry not in self.observations.entries[-1:]:
            self.observations.entries.append(entry)


def step_key(run_id: str, generation: int) -> str:
    """Return a name for one step of one run."""
    return f"{run_id}/{generation}"


async def ended_steps(temporal: Client, user_cluster: str, entries: list[Entry]) -> frozenset[str]:
    """Return the steps that have ended with a result, from the histories of the runs that have held the record."""
    holders = {entry.order.partition("/")[0] for entry in entries}
    found: set[str] = set()
    async for run in temporal.list_workflows(f'EtcdUserCluster = "{user_cluster}"'):
        if run.run_id not in holders:  # of an earlier scenario with the same user cluster
            continue
        history = await temporal.get_workflow_handle(run.id, run_id=run.run_id).fetch_history()
        given = {
            event.event_id: event.activity_task_scheduled_event_attributes.input.payloads
            for event in history.events
            if event.HasField("activity_task_scheduled_event_attributes")
        }
        for event in history.events:
            if event.HasField("activity_task_completed_event_attributes"):
                payloads = given[event.activity_task_completed_event_attributes.scheduled_event_id]
                if fence := (json.loads(payloads[0].data) if payloads else {}).get("fence"):
                    found.add(step_key(fence["run_id"], fence[GENERATION]))
    return frozenset(found)


def listed(members: list[Member]) -> tuple[Listed, ...]:
    """Convert members to the judge's type."""
    return tuple(Listed(member.id, member.name, member.learner) for member in members)


async def read_cluster_state(context: RunContext | View, evidence: Evidence) -> ClusterState:
    """Read the current state of everything that a replacement touches."""
    kube, namespace = context.kube, context.place.namespace
    stateful_set, budget, pods, nodes, record = await asyncio.gather(
        kube.get("statefulsets", STATEFUL_SET, namespace),
        kube.find("poddisruptionbudgets", DISRUPTION_BUDGET, namespace),
        kube.list("pods", namespace),
        asyncio.gather(*(kube.get("nodes", name) for name in set(context.place.nodes))),
        kube.find("configmaps", RECORD, namespace),
    )
    objects = [("StatefulSet", stateful_set), ("budget", budget or {"metadata": {}})]
    objects += [(f"node {node['metadata']['name']}", node) for node in nodes]
    return ClusterState(
        budget=budget["spec"] if budget else None,
        flag=flag_in(stateful_set["spec"]["template"]["spec"]),
        strategy=stateful_set["spec"]["updateStrategy"],
        template=stateful_set["spec"]["template"],
        pods={
            pod["metadata"]["name"]: Pod(flag_in(pod["spec"]), is_ready(pod))
            for pod in pods
            if pod["metadata"]["name"] in REPLICAS
        },
        unschedulable=any(node["spec"].get("unschedulable") for node in nodes),
        members=listed(evidence.members),
        on_disk=frozenset(evidence.on_disk),
        marks=tuple(
            f"{what}: {key}"
            for what, found in objects
            for key in found["metadata"].get("annotations") or {}
            if key.startswith(OWN)
        ),
        utility_pods=tuple(
            pod["metadata"]["name"] for pod in pods if pod["metadata"]["name"].startswith(UTILITY)
        ),
        recorded=reason_in(record),
    )


def sightings(evidence: Evidence) -> tuple[Sighting, ...]:
    """Convert the observed states of pods to the judge's type."""
    return tuple(Sighting(**seen.model_dump()) for seen in evidence.sightings)

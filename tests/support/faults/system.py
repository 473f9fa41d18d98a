"""The system of one run: a lab under traffic, a Temporal that keeps its store, two workers behind a proxy.

Two workers, so that one that hangs is succeeded by the other while it still holds what it began; whatever ends
unasked is started again, as a Deployment does it.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Self

from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from lab.client import LabClient
from lab.fixture.names import NAMESPACE, NODES, REPLICAS
from lab.kube_client import KubeClient
from lab.kubeconfig import read_kubeconfig
from lab.options import LabOptions
from lab.processes import Component
from lab.runner import running_lab
from lab.temporal_server import TemporalServer, running_temporal
from replace_etcd.models.record import Record
from replace_etcd.models.request import ReplacementRequest
from tests.support.faults.killer import Mortal
from tests.support.faults.proxy import Call, Proxy
from tests.support.faults.schedule import Moment, Params
from tests.support.own_audit import own_audit

if TYPE_CHECKING:
    from tests.support.faults.model import ModelLab

RECORD = "kube-etcd-replacement"
WORKERS = 2
ROOT = Path(__file__).resolve().parents[3]
PATIENCE = {
    "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "3",
    "REPLACE_ETCD_JANITOR_INTERVAL_SECONDS": "5",
    "REPLACE_ETCD_LOG_FORMAT": "json",
}
LIMITS = {"drain": "PT60S", "rejoin": "PT120S", "hold": "PT30M"}


@dataclass
class RequestLog:
    """The requests of the workers for one user cluster, counted by activity, and the commands among them."""

    wires: tuple[str, ...]
    counts: Counter[str] = field(default_factory=Counter)
    commands: list[str] = field(default_factory=list)
    _changed: asyncio.Condition = field(default_factory=asyncio.Condition)
    _waking: set[asyncio.Task[None]] = field(default_factory=set)

    def add(self, call: Call) -> None:
        """Count one request, if it is for this user cluster."""
        if call.namespace not in self.wires:
            return
        self.counts[call.activity] += 1
        if call.is_exec:
            self.commands.append(call.path)
        waking = asyncio.create_task(self._wake())
        self._waking.add(waking)
        waking.add_done_callback(self._waking.discard)

    async def until(self, step: str, request: int) -> None:
        """Wait until a step makes its n-th request."""
        async with self._changed:
            await self._changed.wait_for(lambda: self.counts[step] >= request)

    async def _wake(self) -> None:
        async with self._changed:
            self._changed.notify_all()


@dataclass(frozen=True)
class Place:
    """Where the user cluster is, and who looks after it."""

    namespace: str = NAMESPACE
    nodes: tuple[str, ...] = NODES
    """Of its replicas, in their order."""
    queue: str = "replace-etcd"
    wires: tuple[str, ...] = ("", NAMESPACE, *NODES)
    """The namespaces and nodes by which the proxy knows its requests."""

    @property
    def workflow_id(self) -> str:
        """The id of its replacement."""
        return f"replace-etcd.{self.namespace}"

    def node_of(self, replica: str) -> str:
        """The node of a replica."""
        return self.nodes[REPLICAS.index(replica)]


class System:
    """Everything that faults act on and a judge looks at; it starts replacements and says where things stand."""

    def __init__(
        self,
        lab: LabClient | ModelLab,
        kube: KubeClient,
        client: Client,
        proxy: Proxy,
        workers: Sequence[Mortal],
        temporal: TemporalServer | None = None,
        place: Place | None = None,
    ) -> None:
        """`temporal` is there only where it may be killed."""
        self.lab = lab
        self.kube = kube
        self.temporal = temporal
        self.client = client
        self.proxy = proxy
        self.workers = workers
        self.place = place or Place()
        self.requests = RequestLog(self.place.wires)
        self.replica = ""
        self.request: Params = {}
        self.is_as_new = False
        """Whether another member may fail here, once this run is over."""

    def __enter__(self) -> Self:
        self.proxy.watchers.append(self.requests.add)
        return self

    def __exit__(self, *_: object) -> None:
        self.proxy.watchers.remove(self.requests.add)

    async def reach(self, moment: Moment) -> None:
        """Wait for a moment of a schedule."""
        if moment.step is not None:
            await self.requests.until(moment.step, moment.request)
        await asyncio.sleep(moment.delay)

    async def start(self, workflow_id: str | None = None) -> str:
        """Start a replacement; returns the run's id."""
        wanted = {"user_cluster": self.place.namespace, "limits": LIMITS, **self.request}
        ReplacementRequest.model_validate(wanted)
        handle = await self.client.start_workflow(
            "ReplaceEtcdReplica",
            wanted,
            id=workflow_id or self.place.workflow_id,
            task_queue=self.place.queue,
        )
        return str(handle.first_execution_run_id)

    async def record(self) -> Record | None:
        """The record, as it stands."""
        found = await self.kube.find("configmaps", RECORD, self.place.namespace)
        return Record.from_data(found["data"]) if found else None


@asynccontextmanager
async def running_system(options: LabOptions, directory: Path) -> AsyncIterator[System]:
    """Start it; everything ends with the block."""
    async with AsyncExitStack() as stack:
        temporal = await stack.enter_async_context(
            running_temporal(directory, database=directory / "temporal.db")
        )
        lab = await stack.enter_async_context(running_lab(options))
        access = read_kubeconfig(lab.kubeconfig)
        proxy = await stack.enter_async_context(Proxy(access))
        kube = await stack.enter_async_context(KubeClient(access, timeout=5.0))
        processes = [worker(number, proxy, temporal, directory) for number in range(WORKERS)]
        for process in processes:
            stack.push_async_callback(process.kill)
            await process.start()
        client = await Client.connect(temporal.address, data_converter=pydantic_data_converter)
        workers = [Mortal(process) for process in processes]
        with System(lab, kube, client, proxy, workers, temporal) as system:
            yield system


def worker(number: int, proxy: Proxy, temporal: TemporalServer, directory: Path) -> Component:
    """One of the two, as a process."""
    environment = {
        **PATIENCE,
        **own_audit(directory),
        "TEMPORAL_ADDRESS": temporal.address,
        "PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH")))),
    }
    command = [sys.executable, "-m", "tests.support.faults.worker_process", proxy.url]
    return Component(f"worker-{number}", command, directory=directory, environment=environment)

"""The state of one run of the explorer, which its faults act on and its judge reads.

A run has two workers behind the proxy, so that one takes over while the other is frozen in the middle of a step. A
worker that exits unexpectedly is restarted, as a Deployment would restart it.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from lab.client import LabClient
from lab.fixture.names import NAMESPACE, NODES, REPLICAS
from lab.options import LabOptions
from replace_etcd.models.record import Record
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.stored import record_from
from tests.support.backends import Backend
from tests.support.backends.lab import proxied_lab_backend
from tests.support.faults.killer import Mortal
from tests.support.faults.proxy import Call
from tests.support.faults.schedule import Moment, Params
from tests.support.faults.workers import instrumented_worker
from tests.support.product import ProductHarness, running_product

if TYPE_CHECKING:
    from tests.support.faults.model import ModelLab

RECORD = "kube-etcd-replacement"
WORKERS = 2
LIMITS = {"drain": "PT60S", "rejoin": "PT120S", "hold": "PT30M"}


@dataclass
class RequestLog:
    """Counts the workers' requests for one user cluster by activity, and records their exec commands."""

    wires: tuple[str, ...]
    counts: Counter[str] = field(default_factory=Counter)
    commands: list[str] = field(default_factory=list)
    _changed: asyncio.Condition = field(default_factory=asyncio.Condition)
    _waking: set[asyncio.Task[None]] = field(default_factory=set)

    def add(self, call: Call) -> None:
        """Count a request, if it belongs to this user cluster."""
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
    """The namespace and the nodes of a user cluster, and the task queue of its workers."""

    namespace: str = NAMESPACE
    nodes: tuple[str, ...] = NODES
    """The nodes of the replicas, by ordinal."""
    queue: str = "replace-etcd"
    wires: tuple[str, ...] = ("", NAMESPACE, *NODES)
    """The namespaces and nodes to which the proxy assigns the user cluster's requests."""

    @property
    def workflow_id(self) -> str:
        """The workflow id of the user cluster's replacement."""
        return f"replace-etcd.{self.namespace}"

    def node_of(self, replica: str) -> str:
        """The node of a replica."""
        return self.nodes[REPLICAS.index(replica)]


class RunContext:
    """One user cluster of a running product, the workers that serve it, and a log of their requests."""

    def __init__(
        self,
        product: ProductHarness[Backend],
        workers: Sequence[Mortal],
        model: ModelLab | None = None,
        place: Place | None = None,
    ) -> None:
        """`model` replaces the lab's client on the model backend. Runs share Temporal there, so none may kill it."""
        self.lab: LabClient | ModelLab = model or product.lab
        self.kube = product.kube
        self.temporal = None if model else product.temporal
        self.client = product.client
        self.proxy = product.proxy
        self.workers = workers
        self.place = place or Place()
        self.requests = RequestLog(self.place.wires)
        self.replica = ""
        self.request: Params = {}
        self.is_as_new = False
        """Whether the user cluster can be reused after this run."""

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
        """Read the record; None if there is none."""
        found = await self.kube.find("configmaps", RECORD, self.place.namespace)
        return record_from(found["data"]) if found else None


@asynccontextmanager
async def run_in_lab(options: LabOptions, directory: Path) -> AsyncIterator[RunContext]:
    """Start a lab, a Temporal server that survives a restart, and two workers, all for one run."""
    backend = proxied_lab_backend(options, directory, timeout=5.0)
    async with (
        running_product(backend, directory, database=directory / "temporal.db") as product,
        AsyncExitStack() as stack,
    ):
        settings: dict[str, Any] = {"failure_probe_seconds": 3, "janitor_interval_seconds": 5}
        workers = []
        for number in range(WORKERS):
            process = instrumented_worker(
                directory, f"worker-{number}", product.proxy, product.temporal, **settings
            )
            stack.push_async_callback(process.kill)
            await process.start()
            workers.append(Mortal(process))
        with RunContext(product, workers) as context:
            yield context

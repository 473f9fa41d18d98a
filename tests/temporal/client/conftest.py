"""A real Temporal server, and stand-in workflows that run until they get a signal."""

from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime

import pytest
from temporalio import workflow
from temporalio.client import Client, WorkflowHandle
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.exceptions import ApplicationError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from lab.temporal_server import TemporalServer
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import Record
from replace_etcd.temporal.service import TemporalRuns, cluster_id
from tests.support.temporal.servers import running

NAMESPACES = [f"test-{number}" for number in range(20)]
QUEUE = "waiting"
ID = "replace-etcd.user-cluster-1"


@workflow.defn
class Waiting:
    """A stand-in for a replacement: it runs until it gets a signal, and can be reset to its beginning."""

    def __init__(self) -> None:
        self._over = False
        self._failure: str | None = None

    @workflow.signal
    async def end(self) -> None:
        """Complete the workflow."""
        self._over = True

    @workflow.signal
    async def fail(self, kind: str) -> None:
        """Fail the workflow with an error of this type."""
        self._failure, self._over = kind, True

    @workflow.query
    def began(self) -> bool:
        """Whether the first workflow task is done."""
        return True

    @workflow.run
    async def run(self) -> None:
        """Wait for a signal."""
        await workflow.wait_condition(lambda: self._over)
        if self._failure:
            raise ApplicationError("as it was told", type=self._failure)


@workflow.defn
class WaitingNode:
    """A stand-in for the replacements of a whole node, which are started as child workflows."""

    @workflow.run
    async def run(self) -> None:
        """Start one child workflow, and wait for it."""
        await workflow.execute_child_workflow(Waiting.run, id=ID)


class Temporal:
    """A Temporal namespace with a worker for `Waiting`, and the `TemporalRuns` under test."""

    def __init__(self, client: Client, identity: str) -> None:
        self.client = client
        self.identity = identity
        self.runs = TemporalRuns(client, identity)

    async def start(self) -> WorkflowHandle[Waiting, None]:
        """Start a `Waiting` workflow, and wait until it has begun."""
        started = await self.client.start_workflow(Waiting.run, id=ID, task_queue=QUEUE)
        await started.query(Waiting.began)
        return self.client.get_workflow_handle_for(Waiting.run, ID, run_id=started.first_execution_run_id)

    def record(self, run: WorkflowHandle[Waiting, None], **changes: object) -> Record:
        """The record that this run would have written."""
        now = datetime.now(UTC)
        record = Record(
            temporal_cluster_id=self.identity,
            temporal_namespace=self.client.namespace,
            workflow_id=run.id,
            first_run_id=str(run.run_id),
            run_id=str(run.run_id),
            generation=1,
            phase=Phase.DRAINING,
            until=now,
            started_at=now,
            updated_at=now,
            replica="kube-etcd-1",
            node="node-2",
            member_id="b1",
        )
        return record.model_copy(update=changes)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemporalServer]:
    """A server with these namespaces, for one module only: when idle, it costs three times as much as a plain one."""
    with running(tmp_path_factory.mktemp("temporal"), NAMESPACES) as started:
        yield started


@pytest.fixture(scope="module")
def namespaces() -> Iterator[str]:
    """The namespaces that no test has used yet."""
    return iter(NAMESPACES)


@pytest.fixture
async def temporal(server: TemporalServer, namespaces: Iterator[str]) -> AsyncIterator[Temporal]:
    client = await Client.connect(
        server.address, namespace=next(namespaces), data_converter=pydantic_data_converter
    )
    async with Worker(
        client,
        task_queue=QUEUE,
        workflows=[Waiting, WaitingNode],
        workflow_runner=UnsandboxedWorkflowRunner(),
    ):
        yield Temporal(client, await cluster_id(client))

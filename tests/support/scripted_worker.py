"""`ScriptedWorker`: the real workflows on a time-skipping Temporal server, with scripted activities and no cluster."""

import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import Any

import pytest
from temporalio.api.enums.v1 import IndexedValueType
from temporalio.api.operatorservice.v1 import AddSearchAttributesRequest
from temporalio.client import Client, WorkflowFailureError, WorkflowHandle
from temporalio.exceptions import ApplicationError
from temporalio.testing import WorkflowEnvironment
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from replace_etcd.models.janitor import RestoreResult
from replace_etcd.models.result import ReplacementResult
from replace_etcd.temporal.encryption import Encryption, data_converter
from replace_etcd.temporal.names import waits_of
from replace_etcd.temporal.search_attributes import ALL
from tests.support.clients.binaries import beside_python
from tests.support.scripted.script import Script
from workflows.drill_etcd import DrillEtcd
from workflows.engine.delivery import DeliverAudit
from workflows.inspections import DiagnoseWorker, DiscoverEtcd, SurveyEtcd
from workflows.recover_etcd import RecoverEtcd
from workflows.replace_etcd_replica import ReplaceEtcdReplica
from workflows.restore_interrupted import RestoreInterruptedReplacement


class ScriptedWorker:
    """Starts replacements and the janitor on a worker whose activities follow a `Script`."""

    def __init__(self, client: Client, script: Script) -> None:
        self.client = client
        self.script = script
        self.queue = script.queue

    async def start(self, submitted: Any = None, **fields: Any) -> WorkflowHandle[Any, ReplacementResult]:
        """Start a replacement as any Temporal client can: by workflow type name, with plain JSON."""
        given = {"user_cluster": "user-cluster-1", "failed_replica": "kube-etcd-1", **fields}
        return await self.client.start_workflow(
            "ReplaceEtcdReplica",
            submitted if submitted is not None else given,
            id=f"replace-etcd.{uuid.uuid4().hex}",
            task_queue=self.queue,
            result_type=ReplacementResult,
        )

    async def start_janitor(self, submitted: Any = None) -> WorkflowHandle[Any, RestoreResult]:
        """Start the janitor; without an input it is a sweep."""
        return await self.client.start_workflow(
            "RestoreInterruptedReplacement",
            *([] if submitted is None else [submitted]),
            id=f"restore-etcd.{uuid.uuid4().hex}",
            task_queue=self.queue,
            result_type=RestoreResult,
        )

    async def run(self, submitted: Any = None, **fields: Any) -> ReplacementResult:
        """Start a replacement and wait for its result."""
        return await (await self.start(submitted, **fields)).result()

    async def failure(
        self, handle: WorkflowHandle[Any, ReplacementResult]
    ) -> tuple[ApplicationError, ReplacementResult]:
        """Wait for a replacement to fail; return the error and the result in its details."""
        with pytest.raises(WorkflowFailureError) as caught:
            await handle.result()
        error = caught.value.cause
        assert isinstance(error, ApplicationError), error
        assert len(error.details) == 1
        return error, ReplacementResult.model_validate(error.details[0])


@pytest.fixture
def script() -> Script:
    return Script()


@asynccontextmanager
async def running_script(client: Client, script: Script, **options: Any) -> AsyncIterator[ScriptedWorker]:
    """Run a worker with scripted activities and these extra options, and a second one for the steps that wait."""
    common: dict[str, Any] = {
        "activities": [script.play],
        "max_heartbeat_throttle_interval": timedelta(milliseconds=100),
    }
    async with (
        Worker(
            client,
            task_queue=script.queue,
            workflows=[
                ReplaceEtcdReplica,
                RecoverEtcd,
                DrillEtcd,
                RestoreInterruptedReplacement,
                DeliverAudit,
                DiagnoseWorker,
                DiscoverEtcd,
                SurveyEtcd,
            ],
            **common,
            **options,
        ),
        Worker(client, task_queue=waits_of(script.queue), **common),
    ):
        yield ScriptedWorker(client, script)


@asynccontextmanager
async def scripted_worker(script: Script) -> AsyncIterator[ScriptedWorker]:
    """Start a test server, which skips time while only timers are pending, and a scripted worker.

    The workflow sandbox is off, which is a third faster. The replay tests and all tests that run `worker.py` use it.
    """
    async with await WorkflowEnvironment.start_time_skipping(
        data_converter=data_converter(Encryption(None), encrypts=False),
        test_server_existing_path=beside_python("temporal-test-server"),
    ) as environment:
        kinds = {key.name: IndexedValueType.ValueType(key.indexed_value_type.value) for key in ALL}
        await environment.client.operator_service.add_search_attributes(
            AddSearchAttributesRequest(namespace=environment.client.namespace, search_attributes=kinds)
        )
        async with running_script(
            environment.client, script, workflow_runner=UnsandboxedWorkflowRunner()
        ) as scripted:
            yield scripted


@pytest.fixture
async def scripted(script: Script) -> AsyncIterator[ScriptedWorker]:
    async with scripted_worker(script) as built:
        yield built

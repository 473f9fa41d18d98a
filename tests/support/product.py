"""`ProductHarness`: the whole product, with a Temporal server, worker processes and an admin cluster.

The admin cluster is a backend that is passed in (see `tests.support.backends`). Workers run `worker.py` as separate
processes, as they are deployed, so that a test can kill them. Most tests start with `product_in_lab`,
`product_behind_proxy` or `product_on_model`, and end by checking the lab's report with `replaced`.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from temporalio.client import Client, WorkflowFailureError, WorkflowHandle
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.exceptions import ApplicationError
from temporalio.service import RPCError, RPCStatusCode
from temporalio.testing import ActivityEnvironment

from lab.client import LabClient
from lab.models import Fault, LabReport
from lab.options import LabOptions
from lab.processes import Component
from lab.temporal_server import TemporalServer, running_temporal
from replace_etcd.etcd.etcdctl import etcdctl, parse_members
from replace_etcd.kubernetes.cluster import (
    CONFIG_MAP,
    NODE,
    PDB,
    POD,
    STATEFUL_SET,
    AdminCluster,
    CommandResult,
)
from replace_etcd.kubernetes.objects import Object
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.models.plan import Member
from replace_etcd.models.result import Progress, ReplacementResult
from replace_etcd.models.steps import StepInput, StepResult
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.settings import Settings
from replace_etcd.temporal.service import TemporalRuns, cluster_id
from tests.support import waiting
from tests.support.audit.own_audit import AUDIT, own_audit
from tests.support.backends import Backend
from tests.support.backends.lab import LabBackend, lab_backend, newer_etcd, proxied_lab_backend
from tests.support.backends.model import ModelBackend, State, model_backend
from tests.support.clients.binaries import beside_python
from tests.support.faults.nodes import Cluster, Disks, ModelCluster
from tests.support.faults.proxy import Proxy, Rule
from tests.support.suite.command_server import COMMAND, HURRIED_WORKER, WORKER, program
from tests.support.suite.durations import starting
from tests.support.suite.ledger.steps import note_completed
from tests.support.suite.tiers import SELECTED

NAMESPACE = "user-cluster-1"
FAILED = "kube-etcd-1"
SURVIVORS = ("kube-etcd-0", "kube-etcd-2")
SETTINGS = Settings()
WITHIN = 480.0
STOP_WITHIN = 180.0
POLL = 0.1
QUERY_TRIES = 5
"""How often a query is sent if it times out because the worker is busy."""
NOT_INHERITED = ("TEMPORAL_", "REPLACE_ETCD_", "KUBE")
"""Prefixes of the environment variables of whoever runs the tests that must not reach the CLI."""

Handle = WorkflowHandle[Any, ReplacementResult]


class ProductHarness[B: Backend]:
    """A Temporal server, a worker and an admin cluster, with methods to start and observe replacements."""

    def __init__(self, backend: B, client: Client, temporal: TemporalServer, directory: Path) -> None:
        self.backend = backend
        self.kube = backend.kube
        self.client = client
        self.temporal = temporal
        self.directory = directory
        self.environment = _environment(temporal, backend.worker_kubeconfig, directory)
        """The environment of the worker and of the other programs of the product."""
        self.worker = self._new_worker({})
        """The worker process. It runs only after `with_worker` or `worker.start()`."""
        self.retries_every_query = False
        """Whether a query is repeated after any error, for tests that kill Temporal or the worker."""

    @property
    def lab(self) -> LabClient:
        """The client of the lab; only with a lab as the backend."""
        assert isinstance(self.backend, LabBackend)
        return self.backend.lab

    @property
    def cluster(self) -> AdminCluster:
        """The product's Kubernetes client, with an administrator's rights; only with a lab as the backend."""
        assert isinstance(self.backend, LabBackend)
        return self.backend.cluster

    @property
    def proxy(self) -> Proxy:
        """The fault-injecting proxy between the workers and the API server."""
        assert self.backend.proxy is not None, "this backend has no proxy"
        return self.backend.proxy

    # Processes

    @asynccontextmanager
    async def with_worker(self, **settings: str) -> AsyncIterator[None]:
        """Run the worker during the block, with these additional environment variables."""
        self.environment |= settings
        await self.replace_worker()
        try:
            yield
        finally:
            await self.worker.stop(grace=5.0)

    async def replace_worker(self, **settings: str) -> None:
        """Stop the worker, and start another with these additional environment variables."""
        await self.worker.stop(grace=5.0)
        self.worker = self._new_worker(settings)
        await self.worker.start()

    def _new_worker(self, settings: Mapping[str, str]) -> Component:
        """Behind the proxy a request can be delayed, and the test may rely on the whole lease."""
        name = WORKER if self.backend.proxy else HURRIED_WORKER
        return _worker(self.directory, self.environment | settings, name)

    @asynccontextmanager
    async def running(self, name: str, *command: str | Path, **environment: str) -> AsyncIterator[Component]:
        """Run a program during the block, in the product's environment."""
        process = Component(
            name, command, directory=self.directory, environment=self.environment | environment
        )
        await process.start()
        try:
            yield process
        finally:
            await process.stop(grace=STOP_WITHIN)

    async def run_cli(self, *words: str, **environment: str) -> tuple[int | None, str, str]:
        """Run `replace-etcd` in the product's environment; return its exit code, stdout and stderr."""
        return await run_cli(words, self.environment | environment)

    # Replacements

    async def start(self, **fields: Any) -> Handle:
        """Start a replacement under the user cluster's workflow id, which excludes a second replacement."""
        return await self.client.start_workflow(
            "ReplaceEtcdReplica",
            {"user_cluster": NAMESPACE, **fields},
            id=f"replace-etcd.{NAMESPACE}",
            task_queue="replace-etcd",
            result_type=ReplacementResult,
        )

    async def result(self, handle: Handle) -> ReplacementResult:
        """Wait for the result of a replacement; if the workflow fails, return the result in the error's details."""
        try:
            async with asyncio.timeout(WITHIN):
                return await handle.result()
        except TimeoutError:
            raise AssertionError(
                f"the replacement did not end: {(await self.progress(handle)).model_dump_json()}"
            ) from None
        except WorkflowFailureError as failure:
            if not isinstance(failure.cause, ApplicationError) or not failure.cause.details:
                raise
            return ReplacementResult.model_validate(failure.cause.details[0])

    async def reach(self, handle: Handle, step: str) -> None:
        """Wait until the replacement is running a step."""
        async with asyncio.timeout(WITHIN):
            while (await self.progress(handle)).current != step:
                assert not (await handle.describe()).close_time, (await self.result(handle)).reason
                await asyncio.sleep(POLL)

    async def progress(self, handle: Handle) -> Progress:
        """Send the query `progress`, and repeat it if the worker did not answer in time."""
        if not self.retries_every_query:
            return await _progress(handle)
        async with asyncio.timeout(WITHIN):
            while True:
                with suppress(RPCError):
                    return await _progress(handle)

    async def until_step_done(self, handle: Handle, step: str) -> None:
        """Wait until the replacement has completed a step."""

        async def done() -> bool:
            return any(one.name == step for one in (await self.progress(handle)).steps)

        await until(done)

    async def until_retry(self, handle: Handle) -> None:
        """Wait until an attempt of the current step has failed."""

        async def failed() -> bool:
            description = await handle.describe()
            return any(a.attempt > 1 for a in description.raw_description.pending_activities)

        await until(failed)

    async def input_of[Input: StepInput](self, handle: Handle, activity: str, kind: type[Input]) -> Input:
        """Return the input with which the workflow first scheduled an activity, from the history."""
        async for event in handle.fetch_history_events():
            scheduled = event.activity_task_scheduled_event_attributes
            if scheduled.activity_type.name == activity:
                (input,) = await pydantic_data_converter.decode(scheduled.input.payloads, [kind])
                return kind.model_validate(input)
        raise AssertionError(f"{activity} was never scheduled")

    async def run_stale_attempt[Input: StepInput, R: StepResult](
        self, activity: Callable[[Input], Awaitable[R]], input: Input, *, attempt: int = 1
    ) -> R:
        """Run an activity in this process, like a worker that was frozen after it had received the input."""
        environment = ActivityEnvironment()
        environment.info = replace(environment.info, attempt=attempt)
        done: R = await asyncio.wait_for(environment.run(activity, input), WITHIN)
        return done

    async def toolbox(self) -> Toolbox:
        """Return the dependencies of the activities, for `run_stale_attempt`."""
        identity = await cluster_id(self.client)
        runs = TemporalRuns(self.client, identity)
        return Toolbox(self.cluster, SETTINGS, TemporalIdentity(identity, "default"), runs)

    # The user cluster of a lab

    async def destroy(self, replica: str = FAILED, fault: Fault = "corrupt-wal") -> str:
        """Start the writer, then damage a member."""
        await self.lab.start_traffic()
        return await self.lab.destroy(replica, fault)

    async def judgement(self, *, is_pause_planned: bool = False) -> LabReport:
        """Stop the writer, and return the lab's report. Assert that the clients have kept their leases and events.

        A test passes `is_pause_planned` if the plan has stated that a member serves no client for a while.
        """
        await self.lab.stop_traffic()
        report = await self.lab.report()
        assert is_pause_planned or not report.judgement.clients.lost_leases, report.judgement
        assert report.judgement.clients.missed_events == 0, report.judgement
        return report

    def set_proxy_rules(self, *rules: Rule) -> None:
        """Apply these rules to the worker's requests for the user cluster from now on."""
        self.proxy.rules[NAMESPACE] = list(rules)

    async def etcdctl(self, pod: str, *arguments: str, seconds: int = 5) -> CommandResult:
        """Run `etcdctl` in an etcd pod, against its own member."""
        access = documented_access(SETTINGS)
        command = etcdctl(list(arguments), access, endpoint=access.endpoint, seconds=seconds)
        return await self.cluster.execute(NAMESPACE, pod, SETTINGS.container, command, seconds=seconds + 10.0)

    async def stateful_set(self) -> Object:
        """Read etcd's StatefulSet."""
        found = await self.cluster.get(STATEFUL_SET, SETTINGS.stateful_set, NAMESPACE)
        assert found is not None
        return found

    async def members(self, pod: str = SURVIVORS[0]) -> list[Member]:
        """Return the member list as the member in this pod reports it."""
        listed = await self.etcdctl(pod, "member", "list", "-w", "json")
        assert listed.exit_code == 0, listed.stderr
        return parse_members(listed.stdout)

    async def move_leader(self, pod: str) -> None:
        """Make the member in this pod the leader."""
        member = next(m for m in (await self.lab.status()).members if m.name == pod)
        leader = (await self.lab.status()).leader
        if leader not in (pod, None):
            moved = await self.etcdctl(str(leader), "move-leader", member.id)
            assert moved.exit_code == 0, moved.stderr

        async def leads() -> bool:
            return (await self.lab.status()).leader == pod

        await until(leads)

    async def cluster_state(self) -> dict[str, Any]:
        """Read all that a replacement could change, with the UIDs and generations that reveal a rewritten object."""
        stateful_set = await self.stateful_set()
        budget = await self.cluster.get(PDB, SETTINGS.pdb, NAMESPACE)
        return {
            "template and strategy": (stateful_set["metadata"]["generation"], stateful_set["spec"]),
            "budget": (budget["metadata"]["uid"], budget["spec"]) if budget else None,
            "nodes": [
                (node["metadata"].get("annotations"), node["spec"].get("unschedulable"))
                for node in await self.cluster.find(NODE)
            ],
            "pods": sorted(
                (pod["metadata"]["name"], pod["metadata"]["uid"])
                for pod in await self.cluster.find(POD, NAMESPACE)
            ),
            "record": await self.cluster.get(CONFIG_MAP, SETTINGS.record, NAMESPACE),
        }


async def _progress(handle: Handle) -> Progress:
    for _ in range(QUERY_TRIES - 1):
        try:
            return Progress.model_validate(await handle.query("progress"))
        except RPCError as error:
            if error.status not in (RPCStatusCode.CANCELLED, RPCStatusCode.DEADLINE_EXCEEDED):
                raise
    return Progress.model_validate(await handle.query("progress"))


async def until[T](condition: Callable[[], Awaitable[T]]) -> T:
    """Poll until the condition returns a true value, and return that value. Waits as long as a replacement may take."""
    return await waiting.until(condition, WITHIN)


def nothing_lost(report: LabReport) -> None:
    """Assert that no acknowledged write, lease or event was lost and no survivor was restarted."""
    assert report.traffic.acknowledged > 0
    assert report.judgement.lost_writes == 0, report.judgement
    assert not report.judgement.clients.findings()
    assert report.judgement.survivor_restarts == 0, report.judgement


def as_before(report: LabReport) -> None:
    """Assert that the PDB, the pod template, the update strategy and the nodes are restored."""
    assert report.pdb_restored, report.after
    assert report.after.initial_cluster_state == report.before.initial_cluster_state
    assert report.after.update_strategy == report.before.update_strategy
    assert report.after.template_hash == report.before.template_hash
    assert report.nodes_restored, report.after


def replaced(result: ReplacementResult, report: LabReport, members: int = 3) -> None:
    """Assert that the member was replaced, all members are healthy, nothing was lost and everything is restored."""
    assert result.outcome == "replaced", result.reason
    nothing_lost(report)
    as_before(report)
    assert len(report.members) == members
    assert all(member.started and member.healthy and not member.learner for member in report.members)
    assert report.judgement.unread_members == []
    assert result.old_member_id not in {member.id for member in report.members}
    assert result.new_member_id in {member.id for member in report.members}
    if report.before.pdb_spec is None and str(result.replica).startswith("kube-etcd-"):
        # There was no PDB, perhaps because step 2 of the runbook deleted it, so the result must report that.
        assert [left for left in result.left if "there is no PodDisruptionBudget" not in left] == []
        assert result.left != []
    else:
        assert result.left == []


@asynccontextmanager
async def running_product[B: Backend](
    backend: AbstractAsyncContextManager[B],
    directory: Path,
    *,
    temporal: TemporalServer | None = None,
    database: Path | None = None,
) -> AsyncIterator[ProductHarness[B]]:
    """Start Temporal and the backend, but no worker.

    `temporal` is a running server to use instead of a new one. With a `database`, a new server survives a restart.
    """
    async with AsyncExitStack() as stack:
        if temporal is None:
            with starting("Temporal"):
                temporal = await stack.enter_async_context(running_temporal(directory, database=database))
        with starting("the lab, or the model"):
            started = await stack.enter_async_context(backend)
        client = await Client.connect(temporal.address, data_converter=pydantic_data_converter)
        is_counted = "ci" in SELECTED and await _is_real(started)
        yield ProductHarness(started, client, temporal, directory)
        if is_counted:
            await note_completed(client)


async def _is_real(backend: Backend) -> bool:
    """Whether the backend has real etcd and a real control plane."""
    return isinstance(backend, LabBackend) and "simulated" not in (await backend.lab.status()).kubernetes


@asynccontextmanager
async def product_in_lab(
    options: LabOptions, directory: Path, **settings: str
) -> AsyncIterator[ProductHarness[LabBackend]]:
    """Start Temporal, a lab and a worker; `settings` are added to the worker's environment."""
    async with (
        running_product(lab_backend(options), directory) as product,
        product.with_worker(**settings),
    ):
        yield product


@asynccontextmanager
async def product_behind_proxy(
    directory: Path, options: LabOptions | None = None, *, database: Path | None = None, **settings: str
) -> AsyncIterator[ProductHarness[LabBackend]]:
    """Like `product_in_lab`, but the worker's requests pass the proxy, which can delay, fail or drop them."""
    backend = proxied_lab_backend(options or newer_etcd(), directory)
    async with (
        running_product(backend, directory, database=database) as product,
        product.with_worker(**settings),
    ):
        product.retries_every_query = True
        yield product


@asynccontextmanager
async def product_on_model(
    directory: Path,
    etcd: Callable[[str, Disks], Cluster] = ModelCluster,
    *,
    state: State | None = None,
    temporal: TemporalServer | None = None,
) -> AsyncIterator[ProductHarness[ModelBackend[Any]]]:
    """Start Temporal and the model backend, but no worker. See `model_backend` for `etcd` and `state`."""
    async with running_product(
        model_backend(directory, etcd, state), directory, temporal=temporal
    ) as product:
        product.environment |= {
            "TEMPORAL_CONFIG_FILE": os.devnull,
            AUDIT: f"sqlite:///{directory / 'audit.db'}",
            "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "0",
            "REPLACE_ETCD_SNAPSHOT_DIR": str(directory),
        }
        yield product


def worker_of(
    temporal: TemporalServer, lab: LabClient, directory: Path, settings: dict[str, str]
) -> Component:
    """Return an additional worker process, not yet started, for tests with a second Temporal server or lab."""
    return _worker(directory, _environment(temporal, lab.kubeconfig, directory) | settings)


def _worker(directory: Path, environment: Mapping[str, str], name: str = WORKER) -> Component:
    return Component("worker", program(name), directory=directory, environment=environment)


def _environment(temporal: TemporalServer, kubeconfig: Path, directory: Path) -> dict[str, str]:
    return {
        "TEMPORAL_ADDRESS": temporal.address,
        "KUBECONFIG": str(kubeconfig),
        "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "3",  # the default would add ten seconds to each test
        "REPLACE_ETCD_LOG_FORMAT": "json",
        **own_audit(directory),
    }


async def run_cli(words: Sequence[str], environment: Mapping[str, str]) -> tuple[int | None, str, str]:
    """Run `replace-etcd` with only these settings; return its exit code, stdout and stderr."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(NOT_INHERITED)}
    needs_new_interpreter = any(name.startswith("PYTHON") for name in environment)
    process = await asyncio.create_subprocess_exec(
        *([beside_python("replace-etcd")] if needs_new_interpreter else program(COMMAND)),
        *words,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={**inherited, **environment},
    )
    output, errors = await asyncio.wait_for(process.communicate(), WITHIN)
    return process.returncode, output.decode(), errors.decode()

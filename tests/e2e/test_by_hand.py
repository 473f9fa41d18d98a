"""Temporal is lost during a replacement, and a person follows the manual instructions in the record.

The instructions are read from the ConfigMap with kubectl and run whole and unchanged. The worker stops after a chosen
step or before a chosen command, so that the moment is the same on every machine; one test kills the worker.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Literal

import pytest
import temporalio.client
from temporalio.client import Client, WorkflowHandle
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from lab.binaries import control_plane_folder
from lab.models import LabReport
from lab.options import LabOptions
from lab.temporal_server import running_temporal
from replace_etcd.cluster import CONFIG_MAP, AdminCluster, CommandResult
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import BY_HAND, Record
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.settings import Settings
from replace_etcd.temporal import service
from replace_etcd.toolbox import TemporalIdentity, Toolbox
from tests.support.afterwards import nothing_left_behind
from tests.support.backends.lab import lab_backend
from tests.support.product import (
    NAMESPACE,
    REAL,
    WITHIN,
    ProductHarness,
    as_before,
    nothing_lost,
    product_in_lab,
)
from worker import working

pytestmark = pytest.mark.needs("kubectl")
SETTINGS = Settings(failure_probe_seconds=1, graceful_shutdown_seconds=0)
LEARNER = {"join_as": "learner"}
Kubernetes = Literal["simulated", "real"]
Meddling = Callable[[ProductHarness], Awaitable[None]]


class Stop(temporalio.client.Interceptor, Interceptor):
    """Stops a worker after a step, or right before a command, as if it had been killed.

    With `before`, the cluster is changed before a step begins.
    """

    def __init__(
        self, *, behind: str = "", command: str = "", before: tuple[str, Meddling] | None = None
    ) -> None:
        self.behind = behind
        self.command = command
        self.before = before
        self.reached = asyncio.Event()
        self.product: ProductHarness | None = None

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        return _Stopping(next, self)

    async def here(self) -> None:
        """Stop the worker at this point."""
        self.reached.set()
        await asyncio.Event().wait()


class _Stopping(ActivityInboundInterceptor):
    def __init__(self, next: ActivityInboundInterceptor, stop: Stop) -> None:
        super().__init__(next)
        self._stop = stop

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        name = input.fn.__name__
        if self._stop.before and self._stop.before[0] == name:
            assert self._stop.product is not None
            await self._stop.before[1](self._stop.product)
        done = await super().execute_activity(input)
        if name == self._stop.behind:
            await self._stop.here()
        return done


class _StoppingCluster:
    """A cluster client that never sends one chosen command."""

    def __init__(self, cluster: AdminCluster, stop: Stop) -> None:
        self._cluster = cluster
        self._stop = stop

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    async def execute(
        self, namespace: str, pod: str, container: str, command: list[str], **limits: Any
    ) -> CommandResult:
        if self._stop.command and self._stop.command in " ".join(command):
            await self._stop.here()
        return await self._cluster.execute(namespace, pod, container, command, **limits)


@asynccontextmanager
async def stopped(
    stop: Stop,
    directory: Path,
    *,
    kubernetes: Kubernetes = "simulated",
    settings: Settings = SETTINGS,
    **request: Any,
) -> AsyncIterator[ProductHarness]:
    """A lab in which a replacement has come as far as the stop; its worker and its Temporal are gone."""
    async with lab_backend(LabOptions(kubernetes=kubernetes)) as backend:
        async with running_temporal(directory) as server:
            client = await Client.connect(
                server.address, data_converter=pydantic_data_converter, interceptors=[stop]
            )
            product = ProductHarness(backend, client, server, directory)
            await product.destroy()
            await service.register_search_attributes(client)
            stop.product = product
            async with working(
                client, await _tools(client, _StoppingCluster(backend.cluster, stop), settings)
            ):
                handle = await product.start(**request)
                await _until(stop.reached, handle)
                await handle.terminate("gone")
        yield product


async def _tools(client: Client, cluster: AdminCluster, settings: Settings) -> Toolbox:
    identity = TemporalIdentity(await service.cluster_id(client), client.namespace)
    runs = service.TemporalRuns(client, identity.cluster_id)
    return Toolbox(cluster, settings, identity, runs)


async def _until(reached: asyncio.Event, handle: WorkflowHandle[Any, ReplacementResult]) -> None:
    """Wait until the worker has stopped; fail the test if the replacement ends first."""
    waiting = asyncio.create_task(reached.wait())
    ended = asyncio.create_task(handle.result())
    await asyncio.wait({waiting, ended}, return_when=asyncio.FIRST_COMPLETED, timeout=WITHIN)
    waiting.cancel()
    if ended.done():
        await ended
    ended.cancel()
    assert reached.is_set()


async def record_of(product: ProductHarness) -> Record:
    config_map = await product.cluster.get(CONFIG_MAP, SETTINGS.record, NAMESPACE)
    assert config_map is not None
    return Record.from_data(config_map["data"])


class Person:
    """Somebody with a terminal and kubectl, and nothing else."""

    def __init__(self, product: ProductHarness, home: Path) -> None:
        self._home = home
        self._environment = {
            "KUBECONFIG": str(product.lab.kubeconfig),
            "PATH": f"{control_plane_folder()}:{os.environ['PATH']}",
            "HOME": str(home),
            "USER": "ann",
        }

    async def reads(self) -> str:
        """Read the manual instructions, with the command that they name."""
        template = f'{{{{index .data "{BY_HAND}"}}}}'
        words = await self._run(
            *("kubectl", "-n", NAMESPACE, "get", "configmap", SETTINGS.record),
            *("-o", f"go-template={template}"),
        )
        assert template in words
        return words

    async def follows(self, words: str) -> str:
        """Run the instructions unchanged, and stop at the first step that fails."""
        file = self._home / "by-hand.sh"
        file.write_text(words)
        return await self._run("sh", "-e", str(file))

    async def _run(self, *command: str) -> str:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=self._environment,
        )
        try:
            output, _ = await asyncio.wait_for(process.communicate(), WITHIN)
        except TimeoutError:
            process.kill()
            raise
        assert process.returncode == 0, output.decode()[-3000:]
        return output.decode()


def without_the_last_step(words: str) -> str:
    """As if the person had been interrupted before the record was deleted."""
    *steps, last = words.split("\n\n")
    assert "Delete the record" in last
    return "\n\n".join(steps) + "\n"


async def led_back(product: ProductHarness, person: Person) -> None:
    """Assert that everything is rolled back, and that the failed member still fails."""
    await person.follows(await person.reads())
    await nothing_left_behind(product)
    report = await product.judgement()
    nothing_lost(report)
    as_before(report)
    assert len(report.members) == 3


async def led_forward(product: ProductHarness, person: Person, old_member_id: str) -> None:
    """Assert that three voters are healthy, and that all objects are restored."""
    await person.follows(await person.reads())
    await nothing_left_behind(product)
    whole(await product.judgement(), old_member_id)


def whole(report: LabReport, old_member_id: str) -> None:
    nothing_lost(report)
    as_before(report)
    assert len(report.members) == 3
    assert all(member.started and member.healthy and not member.learner for member in report.members)
    assert report.judgement.unread_members == []
    assert old_member_id not in {member.id for member in report.members}


@pytest.mark.tier("all")
@pytest.mark.parametrize(
    ("behind", "phase", "kubernetes"),
    [
        pytest.param("join_existing_on_delete", Phase.PROTECTING, "simulated"),
        pytest.param("wait_until_failed_pod_is_gone", Phase.DRAINING, "real", marks=REAL.marks),
        pytest.param("take_snapshot", Phase.SNAPSHOTTING, "simulated"),
    ],
)
async def test_instructions_roll_back_before_the_removal(
    behind: str, phase: Phase, kubernetes: Kubernetes, tmp_path: Path
) -> None:
    settings = SETTINGS.model_copy(update={"snapshot_dir": tmp_path})
    async with stopped(Stop(behind=behind), tmp_path, kubernetes=kubernetes, settings=settings) as product:
        assert (await record_of(product)).phase is phase
        await led_back(product, Person(product, tmp_path))


@pytest.mark.tier("all")
async def test_instructions_finish_an_interrupted_rollback(tmp_path: Path) -> None:
    """The instructions are followed twice: every step is idempotent."""

    async def cancel(product: ProductHarness) -> None:
        await product.client.get_workflow_handle(f"replace-etcd.{NAMESPACE}").cancel()

    stop = Stop(behind="restore_flag_and_strategy", before=("protect_survivors", cancel))
    async with stopped(stop, tmp_path) as product:
        assert (await record_of(product)).phase is Phase.ROLLING_BACK
        person = Person(product, tmp_path)
        await person.follows(without_the_last_step(await person.reads()))
        await led_back(product, person)


@pytest.mark.tier("all")
async def test_instructions_carry_out_a_removal_that_was_never_sent(tmp_path: Path) -> None:
    """The record says `removing`, but the member is still listed; the instructions are followed twice."""
    async with stopped(Stop(command="member remove"), tmp_path) as product:
        record = await record_of(product)
        assert record.phase is Phase.REMOVING
        assert record.member_id in {member.id for member in (await product.lab.status()).members}
        person = Person(product, tmp_path)
        await person.follows(without_the_last_step(await person.reads()))
        await led_forward(product, person, record.member_id)


@pytest.mark.parametrize(
    ("stop", "phase", "kubernetes", "request_fields"),
    [
        pytest.param(
            *(Stop(behind="clean_data_directory"), Phase.CLEANING, "real", {}),
            marks=[*REAL.marks, pytest.mark.tier("ci")],
            id="cleaning",
        ),
        *(
            pytest.param(stop, phase, "simulated", fields, id=phase.value, marks=pytest.mark.tier("all"))
            for stop, phase, fields in (
                (Stop(behind="add_member"), Phase.ADDING, {}),
                (Stop(command="member promote"), Phase.REJOINING, LEARNER),
                (Stop(behind="restore_initial_cluster_state"), Phase.RESTORING, {}),
                (Stop(behind="verify_replacement"), Phase.VERIFYING, {}),
            )
        ),
    ],
)
async def test_instructions_lead_to_three_voters_after_the_removal(
    stop: Stop, phase: Phase, kubernetes: Kubernetes, request_fields: dict[str, Any], tmp_path: Path
) -> None:
    async with stopped(stop, tmp_path, kubernetes=kubernetes, **request_fields) as product:
        record = await record_of(product)
        assert record.phase is phase
        await led_forward(product, Person(product, tmp_path), record.member_id)


@pytest.mark.tier("all")
@pytest.mark.parametrize(
    ("behind", "outcome"),
    [("note_hold", None), ("close_replacement_record", Outcome.LEFT_INCOMPLETE)],
)
async def test_instructions_finish_a_replacement_left_incomplete(
    behind: str, outcome: Outcome | None, tmp_path: Path
) -> None:
    """The new member never started, because its node agent was dead; the agent is back when the person begins."""

    async def end_the_agent(product: ProductHarness) -> None:
        await product.lab.set_agent("node-2", running=False)

    limits = {"rejoin": "PT4S", "hold": "PT1S"}
    stop = Stop(behind=behind, before=("uncordon_node", end_the_agent))
    async with stopped(stop, tmp_path, limits=limits) as product:
        record = await record_of(product)
        assert (record.phase, record.furthest) == (Phase.HELD, Phase.REJOINING)
        assert record.outcome is outcome
        await product.lab.set_agent("node-2", running=True)
        await led_forward(product, Person(product, tmp_path), record.member_id)


@pytest.mark.tier("all")
async def test_a_person_takes_over_from_a_worker_that_was_killed(tmp_path: Path) -> None:
    """The worker is killed during the restart of the replaced pod."""
    async with product_in_lab(LabOptions(), tmp_path) as product:
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, "restart_replaced_pod")
        await product.worker.kill()
        record = await record_of(product)
        await led_forward(product, Person(product, tmp_path), record.member_id)

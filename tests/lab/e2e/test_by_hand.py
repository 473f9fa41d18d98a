"""Temporal is lost during a replacement, and a person follows the manual instructions in the record.

The instructions are read from the ConfigMap with kubectl and run whole and unchanged. The worker stops after a chosen
step or before a chosen command, so that the moment is the same on every machine; one test kills the worker.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
import temporalio.client
from temporalio.client import Client, WorkflowHandle
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from lab.binaries import control_plane_folder
from lab.models import LabReport
from lab.options import LabOptions
from replace_etcd.kubernetes.cluster import CONFIG_MAP, AdminCluster, CommandResult
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import BY_HAND, Record
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.settings import Settings
from replace_etcd.steps.toolbox import TemporalIdentity, Toolbox
from replace_etcd.temporal import service
from tests.support.backends.lab import lab_backend
from tests.support.product import (
    NAMESPACE,
    WITHIN,
    ProductHarness,
    as_before,
    nothing_lost,
    running_product,
)
from tests.support.replacements.afterwards import nothing_left_behind
from tests.support.replacements.shared_lab import with_failed_member
from worker import working

pytestmark = [pytest.mark.needs("kubectl"), pytest.mark.timeout(600)]
SETTINGS = Settings(failure_probe_seconds=1, graceful_shutdown_seconds=0)
LEARNER = {"join_as": "learner"}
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


async def run_until(
    product: ProductHarness, stop: Stop, settings: Settings = SETTINGS, **request: Any
) -> Record:
    """Let a replacement come as far as the stop, end its workflow and its worker, and return its record."""
    client = await Client.connect(
        product.temporal.address, data_converter=pydantic_data_converter, interceptors=[stop]
    )
    await with_failed_member(product)
    await service.register_search_attributes(client)
    stop.product = product
    async with working(client, await _tools(client, _StoppingCluster(product.cluster, stop), settings)):
        handle = await product.start(**request)
        await _until(stop.reached, handle)
        await handle.terminate("gone")
    return await record_of(product)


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


@pytest_asyncio.fixture(scope="class", loop_scope="class")
async def product(request, tmp_path_factory):
    """The lab of one class, with a Temporal server that the person cannot reach, and without a worker."""
    async with running_product(lab_backend(request.cls.LAB), tmp_path_factory.mktemp("product")) as started:
        yield started


@pytest.fixture
def person(product, tmp_path):
    return Person(product, tmp_path)


@pytest.mark.tier("all")
@pytest.mark.asyncio(loop_scope="class")
class TestBeforeTheRemoval:
    LAB = LabOptions()

    @pytest.mark.parametrize(
        ("behind", "phase"),
        [
            ("join_existing_on_delete", Phase.PROTECTING),
            ("wait_until_failed_pod_is_gone", Phase.DRAINING),
            ("take_snapshot", Phase.SNAPSHOTTING),
        ],
    )
    async def test_instructions_roll_back(self, product, person, tmp_path, behind, phase):
        settings = SETTINGS.model_copy(update={"snapshot_dir": tmp_path})
        assert (await run_until(product, Stop(behind=behind), settings)).phase is phase
        await led_back(product, person)

    async def test_instructions_finish_an_interrupted_rollback(self, product, person):
        """The instructions are followed twice: every step is idempotent."""

        async def cancel(product):
            await product.client.get_workflow_handle(f"replace-etcd.{NAMESPACE}").cancel()

        stop = Stop(behind="restore_flag_and_strategy", before=("protect_survivors", cancel))
        assert (await run_until(product, stop)).phase is Phase.ROLLING_BACK
        await person.follows(without_the_last_step(await person.reads()))
        await led_back(product, person)


@pytest.mark.tier("ci")
@pytest.mark.asyncio(loop_scope="class")
@pytest.mark.kept_lab
class TestAfterTheWipe:
    LAB = LabOptions()

    async def test_instructions_lead_to_three_voters(self, product, person):
        record = await run_until(product, Stop(behind="clean_data_directory"))
        assert record.phase is Phase.CLEANING
        await led_forward(product, person, record.member_id)


@pytest.mark.tier("all")
@pytest.mark.asyncio(loop_scope="class")
class TestInOtherPhasesAfterTheRemoval:
    LAB = LabOptions(kubernetes="simulated")

    async def test_instructions_carry_out_a_removal_that_was_never_sent(self, product, person):
        """The record says `removing`, but the member is still listed; the instructions are followed twice."""
        record = await run_until(product, Stop(command="member remove"))
        assert record.phase is Phase.REMOVING
        assert record.member_id in {member.id for member in (await product.lab.status()).members}
        await person.follows(without_the_last_step(await person.reads()))
        await led_forward(product, person, record.member_id)

    @pytest.mark.parametrize(
        ("phase", "where", "fields"),
        [
            (Phase.ADDING, {"behind": "add_member"}, {}),
            (Phase.REJOINING, {"command": "member promote"}, LEARNER),
            (Phase.RESTORING, {"behind": "restore_initial_cluster_state"}, {}),
            (Phase.VERIFYING, {"behind": "verify_replacement"}, {}),
        ],
    )
    async def test_instructions_lead_to_three_voters(self, product, person, phase, where, fields):
        record = await run_until(product, Stop(**where), **fields)
        assert record.phase is phase
        await led_forward(product, person, record.member_id)

    @pytest.mark.parametrize(
        ("behind", "outcome"), [("note_hold", None), ("close_replacement_record", Outcome.LEFT_INCOMPLETE)]
    )
    async def test_instructions_finish_a_replacement_left_incomplete(self, product, person, behind, outcome):
        """The new member never started, because its node agent was dead; the agent is back when the person begins."""

        async def end_the_agent(product):
            await product.lab.set_agent("node-2", running=False)

        stop = Stop(behind=behind, before=("uncordon_node", end_the_agent))
        record = await run_until(product, stop, limits={"rejoin": "PT4S", "hold": "PT1S"})
        assert (record.phase, record.furthest, record.outcome) == (Phase.HELD, Phase.REJOINING, outcome)
        await product.lab.set_agent("node-2", running=True)
        await led_forward(product, person, record.member_id)

    async def test_a_person_takes_over_from_a_worker_that_was_killed(self, product, person):
        """The worker is killed during the restart of the replaced pod."""
        async with product.with_worker():
            await with_failed_member(product)
            handle = await product.start()
            await product.reach(handle, "restart_replaced_pod")
            await product.worker.kill()
        await led_forward(product, person, (await record_of(product)).member_id)

"""The runbook and its rollback on real kubelets: a shared worker against the vendor's commands as a script."""

import asyncio
import json
import re
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import httpx

from benchmarks.command import Run, steps_until, timing_of
from benchmarks.models import Way, machine, save
from benchmarks.replacement import SURVIVORS, damaged, until_healthy
from benchmarks.say import say
from lab.binaries import control_plane_folder
from lab.fixture.names import NAMESPACE, node_of
from lab.real_nodes.images import UTILITY
from lab.real_nodes.models import Reset
from replace_etcd.api import tokens
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.support.audit.own_audit import AUDIT
from tests.support.backends.real_nodes import FAILED, RealNodesBackend, real_nodes_backend
from tests.support.clients.api_process import url_of
from tests.support.clients.binaries import beside_python
from tests.support.clients.local_mode import Person, person
from tests.support.lab.by_hand import utility_pod
from tests.support.product import ProductHarness, as_before, nothing_lost, running_product
from tests.support.replacements.meddling import flag_of
from tests.support.replacements.shared_lab import block_the_drain
from tests.support.waiting import until

SCRIPT = Path(__file__).with_name("vendor_runbook.sh")
WORKFLOW_ID = f"replace-etcd.{NAMESPACE}"
REQUEST = {"user_cluster": NAMESPACE}
DRAIN_SECONDS = 6


@dataclass(frozen=True)
class Team:
    """A shared worker and the HTTP API, both with their default settings, and a person who runs commands."""

    product: ProductHarness[RealNodesBackend]
    user: Person
    http: httpx.AsyncClient

    async def temporal(self, *words: str, **input: Any) -> None:
        """Run `temporal workflow`."""
        address = f"--address={self.product.temporal.address}"
        await self.user.runs(
            "temporal",
            "workflow",
            *words,
            address,
            f"--workflow-id={WORKFLOW_ID}",
            "--input",
            json.dumps(input),
        )

    async def start_by_cli(self, **fields: Any) -> None:
        """Start a replacement with Temporal's CLI."""
        await self.temporal(
            "start", "--type=ReplaceEtcdReplica", "--task-queue=replace-etcd", **REQUEST, **fields
        )

    async def start_by_api(self) -> None:
        """Start a replacement through the HTTP API."""
        (await self.http.post("/v1/replacements", json=REQUEST)).raise_for_status()

    @property
    def handle(self) -> Any:
        """The latest run."""
        return self.product.client.get_workflow_handle(WORKFLOW_ID, result_type=ReplacementResult)


async def by_script(team: Team) -> Run:
    """Time the script. Its utility Pod is the vendor's, which ignores SIGTERM and has the default grace period."""
    pod = utility_pod(1, node_of(FAILED), grace=30)
    pod["spec"]["containers"][0] |= {"image": UTILITY, "imagePullPolicy": "IfNotPresent"}
    manifest = team.user.home / "utility.json"
    manifest.write_text(json.dumps(pod))
    began = time.time()
    command = await team.user.runs(str(SCRIPT), NAMESPACE, node_of(FAILED), str(manifest))
    steps = re.findall(r"^step (\w+) (\S+)$", command.out, re.MULTILINE)
    return Run(time.time() - began, {name: float(seconds) for name, seconds in steps}, 0)


async def by_worker(team: Team, *, start: Callable[[Team], Awaitable[None]]) -> Run:
    """Time a replacement from its start until the client has the result."""
    began = time.time()
    await start(team)
    result = await team.product.result(team.handle)
    ended = time.time()
    if result.outcome is not Outcome.REPLACED:
        sys.exit(result.reason)
    return Run(ended - began, steps_until(ended, result.model_dump_json()), 0)


async def rolled_back(team: Team, *, is_aborted: bool) -> Run:
    """Time a blocked drain's rollback, from `abort` or the timeout until the budget and the flag are restored."""
    product = team.product
    budget = partial(product.kube.get, "poddisruptionbudgets", "kube-etcd-pdb", NAMESPACE)
    before = (await budget())["spec"]

    async def is_restored() -> bool:
        return (await budget())["spec"] == before and flag_of(await product.stateful_set()) == "new"

    await block_the_drain(product)
    await team.start_by_cli(**({} if is_aborted else {"limits": {"drain": f"PT{DRAIN_SECONDS}S"}}))
    await product.reach(team.handle, "drain_node")
    since = (await product.progress(team.handle)).current_since
    began = since.timestamp() + DRAIN_SECONDS
    if is_aborted:
        await asyncio.sleep(began - time.time())
        await team.temporal("update", "execute", "--name=abort", by="ann")
    await until(is_restored, 120)
    restored = time.time()
    await asyncio.gather(team.handle.result(), return_exceptions=True)
    return Run(restored - began, {"whole_rollback": time.time() - began}, 0)


WAYS: dict[str, Callable[[Team], Awaitable[Run]]] = {
    "script": by_script,
    "cli": partial(by_worker, start=Team.start_by_cli),
    "api": partial(by_worker, start=Team.start_by_api),
    "timeout": partial(rolled_back, is_aborted=False),
    "abort": partial(rolled_back, is_aborted=True),
}
ROLLBACKS = ("timeout", "abort")


@asynccontextmanager
async def _team(directory: Path) -> AsyncIterator[Team]:
    secret, token = tokens.new_token("ann", ["start"])
    tokens.add(directory / "tokens", token)
    program = beside_python("replace-etcd")
    async with running_product(real_nodes_backend(directory), directory) as product:
        del product.environment["REPLACE_ETCD_FAILURE_PROBE_SECONDS"]
        product.environment[AUDIT] = f"sqlite:///{directory / 'audit.db'}"
        listens = {
            "REPLACE_ETCD_API_TOKENS_FILE": str(directory / "tokens"),
            "REPLACE_ETCD_API_LISTEN": "127.0.0.1:0",
        }
        async with (
            product.running("worker", program, "worker", REPLACE_ETCD_SNAPSHOT_DIR=str(directory)),
            product.running("api", program, "api", **listens) as api,
            httpx.AsyncClient(
                base_url=await url_of(api), headers={"Authorization": f"Bearer {secret}"}
            ) as http,
            person(directory, product.lab.kubeconfig, program=["env"]) as user,
        ):
            user.environment["PATH"] += f":{control_plane_folder()}"
            yield Team(product, user, http)


async def _judged(team: Team, way: str) -> Run:
    """Run one way on a new user cluster, whose node has pods to drain. Exit unless everything is restored."""
    backend = team.product.backend
    await backend.reset(Reset(neighbours=True))
    old_member = await backend.member_id()
    await damaged(backend)
    await backend.lab.start_traffic(through=SURVIVORS)
    run = await WAYS[way](team)
    if way not in ROLLBACKS:
        await until_healthy(backend)  # the script ends when the last restarted pod is Ready
        if await backend.member_id() == old_member:
            sys.exit(f"member {old_member} is not replaced")
    await backend.lab.stop_traffic()
    report = await backend.lab.report()
    as_before(report)
    if way != "script":  # its rollouts restart healthy members
        nothing_lost(report)
    steps = ", ".join(f"{name} {seconds:.1f}" for name, seconds in run.steps.items())
    say(
        f"{way}: {run.seconds:.1f} s; restarts of healthy members: {report.judgement.survivor_restarts}; {steps}"
    )
    return run


async def _measure(ways: list[str], runs: int) -> None:
    here, done = machine(), {way: list[Run]() for way in ways}
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with _team(Path(name)) as team:
            for way in ways * runs:
                done[way].append(await _judged(team, way))
                say(f"written: {save(f'runbook-{way}', Way(machine=here, timing=timing_of(done[way])))}")


def run(ways: list[str], runs: int) -> None:
    """Run the ways in turns, and save a result for each."""
    asyncio.run(_measure(ways, runs))

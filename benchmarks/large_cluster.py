"""What a large or overloaded cluster costs, on real kubelets: bytes and memory in a crowd, and time with errors."""

import asyncio
import base64
import json
import random
import re
import sys
import tempfile
import uuid
from datetime import UTC, datetime
from pathlib import Path

import aiohttp

from benchmarks.command import Run, peak_of, timing_of
from benchmarks.models import Cost, Crowded, WithErrors, machine, save
from benchmarks.processes import seen_from_inside
from benchmarks.replacement import RESTARTS, START, replaced
from benchmarks.say import say
from lab.control_plane.real import ETCD_CLIENT_SOCKET
from lab.fixture.names import NAMESPACE
from lab.kubeconfig import read_kubeconfig
from replace_etcd.kubernetes.objects import Object
from tests.support.backends import proxy_kubeconfig
from tests.support.backends.real_nodes import RealNodesBackend, eventually, real_nodes_backend
from tests.support.clients.local_mode import person
from tests.support.faults.proxy import Proxy, Rule, answers
from tests.support.kubernetes.crowd import other_node, other_pod
from tests.support.network.link import link_to

NODES, PODS, PODS_BESIDE_ETCD = 3000, 5000, 2000
AT_ONCE = 100
SHARE_OF_ERRORS = 0.1
COMMANDS = {"diagnose": (("diagnose", "-n", NAMESPACE), 1), "start": (START, 0)}
"""The words of each command, and its exit code."""


async def _costs(backend: RealNodesBackend) -> dict[str, Cost]:
    """Damage a member, diagnose it, and replace it. The bytes include those of TLS."""
    await backend.damage()
    await backend.until_pod(lambda pod: pod["status"]["containerStatuses"][0]["restartCount"] >= RESTARTS)
    costs = {}
    for name, (words, code) in COMMANDS.items():
        with tempfile.TemporaryDirectory(prefix="bench-") as directory:
            async with (
                link_to(backend.lab.kubeconfig, Path(directory)) as link,
                person(Path(directory), link.kubeconfig) as user,
            ):
                command = await user.begins(*words)
                peak = await peak_of(command, seconds=0.02)
                await command.ends(code)
        costs[name] = Cost(received_bytes=link.down.carried, peak_mib=round(peak))
        say(f"{name}: {costs[name]}")
    return costs


async def _store(backend: RealNodesBackend, prefix: str, objects: list[Object]) -> None:
    """Write the objects into the control plane's own etcd: through the API server, they would take many minutes."""
    directory = seen_from_inside(backend.lab.layout.data / "control-plane")
    socket = directory / ETCD_CLIENT_SOCKET.removeprefix("unix://")

    def put(made: Object) -> Object:
        made["metadata"] |= {"uid": str(uuid.uuid4()), "creationTimestamp": f"{datetime.now(UTC):%FT%TZ}"}
        texts = {"key": f"/registry/{prefix}/{made['metadata']['name']}", "value": json.dumps(made)}
        return {
            "request_put": {name: base64.b64encode(text.encode()).decode() for name, text in texts.items()}
        }

    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(socket))) as session:
        for first in range(0, len(objects), AT_ONCE):
            puts = [*map(put, objects[first : first + AT_ONCE])]
            async with session.post("http://localhost/v3/kv/txn", json={"success": puts}) as answer:
                if not answer.ok:
                    sys.exit(await answer.text())


async def _until_scheduler_has_caught_up(backend: RealNodesBackend) -> None:
    """The scheduler's verdict on a pod that fits nowhere counts the nodes that the scheduler knows."""
    probe = other_pod(PODS, NAMESPACE)
    probe["spec"] |= {"schedulerName": "default-scheduler", "nodeSelector": {"nowhere": "true"}}

    async def knows_all_nodes() -> bool:
        await backend.kube.create("pods", probe, NAMESPACE)
        pod = await backend.until_pod(lambda pod: pod["status"].get("conditions"), probe["metadata"]["name"])
        await backend.delete_pod(probe["metadata"]["name"])
        return int(re.findall(r"0/(\d+) nodes", pod["status"]["conditions"][0]["message"])[0]) > NODES

    await eventually(knows_all_nodes, "the scheduler to know every node")


async def _in_a_crowd() -> Crowded:
    here = machine()
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with real_nodes_backend(Path(name)) as backend:
            small = await _costs(backend)
            await _store(backend, "minions", [*map(other_node, range(NODES))])
            for namespace, count in ((NAMESPACE, PODS_BESIDE_ETCD), ("default", PODS - PODS_BESIDE_ETCD)):
                await _store(backend, f"pods/{namespace}", [other_pod(n, namespace) for n in range(count)])
            await _until_scheduler_has_caught_up(backend)
            large = await _costs(backend)
    crowd = f"{NODES:,} nodes and {PODS:,} pods, {PODS_BESIDE_ETCD:,} of them in etcd's namespace"
    return Crowded(machine=here, crowd=crowd, small=small, large=large)


async def _with_errors(runs: int) -> WithErrors:
    here, chance = machine(), random.Random(1)  # noqa: S311
    found: dict[float, list[Run]] = {0: [], SHARE_OF_ERRORS: []}
    share = 0.0
    rule = Rule(lambda _: chance.random() < share, answers(500), times=None)
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with (
            real_nodes_backend(Path(name)) as backend,
            Proxy(read_kubeconfig(backend.lab.kubeconfig)) as proxy,
        ):
            proxy.watchers.append(lambda call: proxy.rules.update({call.namespace: [rule]}))
            kubeconfig = proxy_kubeconfig(proxy, Path(name))
            for share in [*found] * runs:
                found[share].append(await replaced(backend, "0", *START, kubeconfig=kubeconfig))
    without_errors, with_errors = map(timing_of, found.values())
    return WithErrors(
        machine=here, share=SHARE_OF_ERRORS, without_errors=without_errors, with_errors=with_errors
    )


def run_in_a_crowd() -> None:
    """Run the benchmark of bytes and memory, and save the result."""
    say(f"written: {save('crowd', asyncio.run(_in_a_crowd()))}")


def run_with_errors(runs: int) -> None:
    """Run the benchmark of time, and save the result."""
    say(f"written: {save('errors', asyncio.run(_with_errors(runs)))}")

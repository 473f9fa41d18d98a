"""The time without service after a lost quorum, on real kubelets: `recover` against the vendor's restore as a script.

A restored member has an empty log. So each further run begins with a copy of the data that the lab had at first.
"""

import asyncio
import tempfile
from pathlib import Path
from typing import Any

from benchmarks.command import Run, needs_disk, timed, timing_of
from benchmarks.models import Comparison, machine, save
from benchmarks.say import say
from lab.fixture.names import NAMESPACE, REPLICAS, STATEFUL_SET
from tests.support.backends.real_nodes import RealNodesBackend, eventually, real_nodes_backend
from tests.support.recoveries.recovery import read
from tests.support.remedies.commands import paste

SCRIPT = Path(__file__).with_name("vendor_restore.sh")
RECOVER = ("recover", "-n", NAMESPACE, "--confirm", STATEFUL_SET)
FAULTS = {REPLICAS[0]: "corrupt-wal", REPLICAS[1]: "corrupt-db"}
SURVIVOR = REPLICAS[2]
SAVED = "/var/lib/etcd/saved.db"
KEEP = 'cp -a member "$PWD.kept"'
REWIND = 'rm -rf member .replace-etcd-*; cp -a "$PWD.kept" member'


async def _cluster_ids(backend: RealNodesBackend) -> list[str]:
    """Return the cluster ID of each member that answers a linearizable read."""
    answers = await asyncio.gather(*(read(backend, pod) for pod in REPLICAS))
    return [answer[0] for answer in answers if answer]


async def _until_all_serve(backend: RealNodesBackend) -> str:
    async def serve() -> str:
        found = await _cluster_ids(backend)
        return found[0] if len(found) == len(REPLICAS) else ""

    return str(await eventually(serve, "every member to serve"))


async def _while_stopped(backend: RealNodesBackend, script: str) -> None:
    await backend.patch({"spec": {"replicas": 0}})

    async def are_gone() -> bool:
        return not any([await backend.pod(pod) for pod in REPLICAS])

    await eventually(are_gone, "the members to stop")
    for pod in REPLICAS:
        await backend.on_volume(f"{script}; sync -f .", pod)
    await backend.patch({"spec": {"replicas": len(REPLICAS)}})
    await _until_all_serve(backend)


async def _recovered(backend: RealNodesBackend, *words: str, **how: Any) -> Run:
    old = await _until_all_serve(backend)
    for pod, fault in FAULTS.items():
        await backend.lab.destroy(pod, fault)
    for pod in FAULTS:
        await backend.until_waiting("CrashLoopBackOff", pod)

    async def all_serve_again() -> bool:
        found = await _cluster_ids(backend)
        return len(found) == len(REPLICAS) and old not in found

    return await timed(backend, words, all_serve_again, **how)


async def _save_snapshot(backend: RealNodesBackend, file: Path) -> None:
    await _until_all_serve(backend)
    await backend.etcdctl("snapshot", "save", SAVED, member=SURVIVOR)
    fetch = f"kubectl -n {NAMESPACE} exec {SURVIVOR} -- sh -c 'cat {SAVED}; rm {SAVED}' >{file}"
    await paste([fetch], backend.lab.kubeconfig, file.parent)


async def _compare(runs: int, size: str, *, with_link: bool) -> Comparison:
    here = machine()
    script, near, far = list[Run](), list[Run](), list[Run]()
    ways = [(near, False), *([(far, True)] if with_link else [])]
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        snapshot = Path(name) / "vendor.db"
        async with real_nodes_backend(Path(name), database_size=size, on_disk=needs_disk(size)) as backend:
            if runs * len(ways) > 1:
                await _while_stopped(backend, KEEP)
            for _ in range(runs):
                for found, is_far in ways:
                    if near:
                        await _while_stopped(backend, REWIND)
                    found.append(await _recovered(backend, *RECOVER, is_far=is_far))
                if not script:
                    await _save_snapshot(backend, snapshot)
                for pod in REPLICAS:
                    await backend.on_volume("rm -rf .replace-etcd-*", pod)
                script.append(await _recovered(backend, str(snapshot), script=SCRIPT))
    return Comparison(
        machine=here,
        size=size,
        script=timing_of(script),
        command=timing_of(near),
        through_link=timing_of(far),
    )


def run(runs: int, size: str, *, with_link: bool) -> None:
    """Run the benchmark, and save the result."""
    say(f"written: {save(f'recovery-{size}', asyncio.run(_compare(runs, size, with_link=with_link)))}")

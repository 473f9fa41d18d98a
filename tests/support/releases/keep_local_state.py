"""Keeps the state directory of local mode: `python -m tests.support.releases.keep_local_state VERSION`.

Its replacement was killed after the removal, so the admin cluster of that moment is kept, too.
"""

import asyncio
import io
import lzma
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.support.backends.model import model_backend, read_state
from tests.support.clients.local_mode import person
from tests.support.faults.nodes import ModelCluster
from tests.support.faults.proxy import Held, Rule, on
from tests.support.releases.keep_state import without_leases
from tests.support.releases.kept import LOCAL_STATE, STATE

OF_THE_MACHINE = (".log", ".sock", "made-by")


def without_the_machine(member):
    return None if member.name.endswith(OF_THE_MACHINE) else member


async def killed_after_the_removal(directory):
    """Return the files to keep, by name."""
    async with (
        model_backend(directory, ModelCluster) as backend,
        person(directory, backend.worker_kubeconfig) as ann,
    ):
        namespace, held = (await backend.failed_cluster("Parallel")).namespace, Held()
        backend.proxy.rules[namespace] = [Rule(on(path="command=member&command=add|member\\+add"), held)]
        start = await ann.begins("start", "-n", namespace, "--yes")
        await start.reaches(held.arrived)
        await ann.kills(start)
        held.lose()
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as archive:
            archive.add(ann.home / LOCAL_STATE, LOCAL_STATE, filter=without_the_machine)
        return {
            "home.tar": packed.getvalue(),
            "admin_cluster.json": without_leases(read_state(backend)).encode(),
        }


async def main(version):
    folder = STATE / version / "local"
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        files = await killed_after_the_removal(Path(directory))
    for name, content in files.items():
        (folder / f"{name}.xz").write_bytes(lzma.compress(content))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

"""Runs `deploy/restore/restore.sh` and the related commands as a person would type them."""

import asyncio
import os
import signal
from pathlib import Path

from lab.binaries import control_plane_folder, temporal_program
from tests.support.clients.binaries import beside_python
from tests.support.product import NAMESPACE, WITHIN, ProductHarness
from tests.support.repository.documents import ROOT

SCRIPT = ROOT / "deploy/restore/restore.sh"
IMAGE = "gcr.io/gke-on-prem-release/etcd-util:latest"


async def saved_from(product: ProductHarness, survivor: str, directory: Path) -> Path:
    """Save the data of the last member with kubectl."""
    save = (
        "cd /etcd.local.config/certificates; etcdctl --endpoints=https://127.0.0.1:2379 --cacert=etcdCA.crt"
        " --cert=etcd.crt --key=etcd.key snapshot save /tmp/last.db >&2 && cat /tmp/last.db && rm /tmp/last.db"
    )
    words = f"kubectl -n {NAMESPACE} exec {survivor} -c kube-etcd -- sh -c '{save}' > last.db"
    code, said = await typed(product, directory, "sh", "-c", words)
    assert code == 0, said
    return directory / "last.db"


async def typed(product: ProductHarness, directory: Path, *words: str | Path) -> tuple[int, str]:
    """Run a command as a person would type it; return its exit code and output."""
    folders = (control_plane_folder(), temporal_program().parent, Path(beside_python("replace-etcd")).parent)
    path = os.pathsep.join([*map(str, folders), os.environ["PATH"]])
    process = await asyncio.create_subprocess_exec(
        *words,
        cwd=directory,
        env={"PATH": path, "KUBECONFIG": str(product.lab.kubeconfig), "HOME": str(directory)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        start_new_session=True,
    )
    try:
        said, _ = await asyncio.wait_for(process.communicate(), WITHIN)
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGTERM)
    return process.returncode or 0, said.decode()

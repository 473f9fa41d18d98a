"""A lab with real nodes leaves the machine as it found it, however it ends."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest

from lab.client import LabError
from lab.options import LabOptions
from lab.real_nodes import cgroups, requirements
from lab.real_nodes.boot import KERNEL_SETTINGS
from lab.runner import running_lab
from tests.support.lab.host import OWNER, descendants, every_process, host_network, mounted
from tests.support.waiting import until

OF_A_NODE = ("/var/lib/kubelet", "/var/lib/cni", "/var/log/pods", "/mnt/disks", "/opt/containerd", "/etc/cni")


def machine():
    settings = {name: Path("/proc/sys", name).read_text() for name in KERNEL_SETTINGS}
    return host_network(), settings, [path for path in OF_A_NODE if Path(path).exists()]


def cgroups_of(pids):
    names = {
        part for pid in pids for part in _cgroups_file(pid).split("/") if part.startswith(cgroups.PREFIX)
    }
    return [hierarchy.parent / name for hierarchy in cgroups.hierarchies() for name in names]


def _cgroups_file(pid):
    try:
        return Path(f"/proc/{pid}/cgroup").read_text()
    except OSError:  # a short command has ended
        return ""


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
@pytest.mark.needs("real nodes")
async def test_a_killed_command_leaves_no_process_no_mount_and_no_cgroup(tmp_path):
    before, directory = machine(), tmp_path / "lab"
    script = OWNER.replace(
        "LabOptions()", 'LabOptions(nodes="real", pod_management="Parallel", spare_nodes=1)'
    )
    owner = await asyncio.create_subprocess_exec(
        sys.executable, "-c", script, directory, stdout=asyncio.subprocess.PIPE
    )
    try:
        assert await asyncio.wait_for(owner.stdout.readline(), 420) == b"ready\n"
        processes = descendants(owner.pid)
        own = cgroups_of(processes)
        assert own
        assert all((cgroup / "node-4").is_dir() for cgroup in own)
        assert machine() == before
    finally:
        owner.send_signal(signal.SIGKILL)
        await owner.wait()

    async def gone():
        return not processes & every_process()

    await until(gone)
    assert [cgroup for cgroup in own if cgroup.exists()] == []
    assert os.listdir(directory) == []
    assert not mounted(directory)


@pytest.mark.needs("real nodes")
def test_only_the_cgroups_of_an_ended_lab_are_removed():
    running = cgroups.LabCgroups()
    running.create()
    node = running.of_node("node-1")
    node.create()
    abandoned = cgroups.hierarchies()[0].parent / f"{cgroups.PREFIX}of-test-{os.getpid()}"
    try:
        abandoned.mkdir()
        cgroups.remove_abandoned()
        assert not abandoned.exists()
        assert all(root.exists() for root in node.roots)
    finally:
        running.remove()
    assert not any(root.parent.exists() for root in node.roots)


async def test_an_ordinary_user_learns_that_real_nodes_need_root(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(LabError, match="real nodes need root"):
        async with running_lab(LabOptions(nodes="real")):
            pass


def test_missing_programs_are_named_with_their_packages(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(requirements, "PACKAGES", {"sh": "dash", "no-such-runtime": "runtime"})
    monkeypatch.setattr(requirements, "CNI_FOLDERS", ())
    assert requirements.what_is_missing() == (
        "real nodes need no-such-runtime, the CNI plugins;"
        " on Debian and Ubuntu: apt install runtime containernetworking-plugins"
    )

"""A lab leaves the host as it found it, however it ends, and two of them do not meet."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest

from lab.client import LabError
from lab.layout import Layout
from lab.options import LabOptions
from lab.runner import running_lab
from tests.support.lab.host import OWNER, descendants, every_process, host_network, mounted
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]


@pytest.mark.tier("all")
async def test_a_killed_runner_leaves_nothing(tmp_path: Path) -> None:
    """No process, no mount and no file: the lab's first process holds a pipe from the runner."""
    directory = tmp_path / "lab"
    owner = await asyncio.create_subprocess_exec(
        sys.executable, "-c", OWNER, str(directory), stdout=asyncio.subprocess.PIPE
    )
    assert owner.stdout is not None
    assert await asyncio.wait_for(owner.stdout.readline(), 300) == b"ready\n"
    assert Layout(directory).kubeconfig.stat().st_mode & 0o077 == 0
    processes = descendants(owner.pid)
    assert len(processes) > 20
    owner.send_signal(signal.SIGKILL)
    await owner.wait()

    async def gone() -> bool:
        return not (processes & every_process()) and not os.listdir(directory)

    await until(gone, within=20)
    assert not mounted(directory)


@pytest.mark.tier("all")
async def test_two_labs_side_by_side_and_the_host_between_them(tmp_path: Path) -> None:
    """Each has a kubeconfig and an etcd of its own; no link and no route of theirs is the host's."""
    before = host_network()
    one, two = tmp_path / "one", tmp_path / "two"
    async with (
        running_lab(LabOptions(kubernetes="simulated"), one) as first,
        running_lab(LabOptions(kubernetes="simulated"), two) as second,
    ):
        assert host_network() == before
        assert first.kubeconfig.read_text() != second.kubeconfig.read_text()
        await first.destroy("kube-etcd-2", "wipe")
        assert [member.healthy for member in (await second.status()).members] == [True, True, True]
    assert not one.exists()
    assert not two.exists()


@pytest.mark.tier("all")
async def test_a_directory_holds_one_lab_and_keeps_only_what_is_not_a_labs(tmp_path: Path) -> None:
    """A second lab is refused. Somebody else's file survives, and the files of a lab that was killed do not."""
    layout = Layout(tmp_path)
    layout.data.mkdir()
    layout.kubeconfig.write_text("old")
    (tmp_path / "notes.txt").write_text("mine")
    async with running_lab(LabOptions(kubernetes="simulated"), tmp_path) as lab:
        assert lab.kubeconfig.read_text() != "old"
        with pytest.raises(LabError, match="a lab runs in"):
            async with running_lab(LabOptions(), tmp_path):
                pass
    assert os.listdir(tmp_path) == ["notes.txt"]


async def test_where_namespaces_are_not_permitted_one_sentence_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It names what was refused and the remedy; there is no traceback to read."""
    refusing = tmp_path / "unshare"
    refusing.write_text("#!/bin/sh\necho 'unshare: unshare failed: Operation not permitted' >&2\nexit 1\n")
    refusing.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with pytest.raises(LabError) as refusal:
        async with running_lab(LabOptions(kubernetes="simulated"), tmp_path / "lab"):
            pass
    sentence = str(refusal.value)
    assert "unshare failed: Operation not permitted" in sentence
    assert "needs Linux namespaces" in sentence
    assert "\n" not in sentence


async def test_a_lab_that_cannot_start_says_why(tmp_path: Path) -> None:
    """An etcd folder without etcd in it."""
    empty = tmp_path / "empty"
    empty.mkdir()
    with pytest.raises(LabError, match="holds no etcd and no etcdctl"):
        async with running_lab(LabOptions(etcd=empty), tmp_path / "lab"):
            pass
    assert not (tmp_path / "lab").exists()

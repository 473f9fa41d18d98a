"""Every script with an offset or a count works beyond 32 bits, also with BusyBox. The files are sparse."""

import asyncio
import os
import shutil
import subprocess

import pytest

from replace_etcd.etcd.snapshot.in_pod import BLOCKS
from replace_etcd.etcd.snapshot.transfer import Meter, download
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.recovery.volumes.volume import READ, WRITE

END = b"the end of a snapshot"


@pytest.fixture(scope="module", params=["host", pytest.param("busybox", marks=pytest.mark.needs("busybox"))])
def shell(request, tmp_path_factory):
    path = os.environ["PATH"]
    if request.param == "busybox":
        path = str(tmp_path_factory.mktemp("busybox"))
        subprocess.run([shutil.which("busybox"), "--install", "-s", path], check=True)

    def run(script, *arguments, stdin=b""):
        command = [shutil.which("sh", path=path), "-c", script, "sh", *map(str, arguments)]
        return subprocess.run(
            command, input=stdin, env={"PATH": path}, capture_output=True, check=False, timeout=60
        )

    return run


@pytest.fixture(params=[3 * 2**30, 2**32, 2**40], ids=["3 GiB", "4 GiB", "too much to read"])
def offset(request):
    return request.param


@pytest.fixture
def file(tmp_path, offset):
    path = tmp_path / "snapshot"
    with path.open("wb") as opened:
        opened.seek(offset)
        opened.write(END)
    yield path
    path.unlink()


async def test_download_resumes(shell, file, offset):
    received = bytearray()

    async def stream(command, sink):
        ended = await asyncio.to_thread(shell, command[2], *command[4:])
        await sink(ended.stdout)
        return CommandResult("", ended.stderr.decode(), ended.returncode)

    async def keep(piece):
        received.extend(piece)

    await download(stream, str(file), keep, Meter("receiving", offset + len(END), offset + 3))
    assert received == END[3:]


def test_upload_resumes_and_its_blocks_are_read(shell, file, offset):
    assert shell(WRITE, file, offset + 4, 3, stdin=b"END").returncode == 0
    for script in (READ, BLOCKS):
        assert shell(script, file, offset // 4096, 1).stdout == END.replace(b"end", b"END")


def test_large_upload_keeps_what_has_arrived(shell, tmp_path, offset):
    assert shell(WRITE, tmp_path / "part", 0, offset + 1, stdin=END).returncode == 1
    assert (tmp_path / "part").read_bytes() == END

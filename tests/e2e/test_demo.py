"""The demo as people run it: a command that judges itself, and that leaves nothing behind however it ends."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from lab.binaries import default_control_plane
from tests.support.demo_report import LAST_STEP, holds
from tests.support.product import REAL, SIMULATED

WITHIN = 480.0


class Demo:
    """One run of the command; its folder for temporary files is its own, which marks every process of it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.out: list[str] = []
        self._process: asyncio.subprocess.Process | None = None

    async def start(self, *words: str) -> None:
        """Start it."""
        self._process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "replace_etcd.cli",
            "demo",
            *words,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env={**os.environ, "TMPDIR": str(self.directory), "PYTHONUNBUFFERED": "1"},
        )

    async def until(self, says: str) -> None:
        """Wait until it says something."""
        async with asyncio.timeout(WITHIN):
            await self._read(lambda line: says in line)
        assert says in self.out[-1], self.text

    async def end(self) -> int:
        """Wait until it has ended."""
        assert self._process is not None
        async with asyncio.timeout(WITHIN):
            await self._read(lambda _: False)
            return await self._process.wait()

    async def interrupt(self) -> int:
        """Press Ctrl-C and wait."""
        assert self._process is not None
        self._process.send_signal(signal.SIGINT)
        return await self.end()

    async def kill(self) -> None:
        """End it in the hardest way and wait until its processes have followed."""
        assert self._process is not None
        self._process.kill()
        await self._process.wait()
        async with asyncio.timeout(30):
            while True:
                if not self.processes():
                    return
                await asyncio.sleep(0.1)

    def processes(self) -> list[str]:
        """What runs of it, other than itself."""
        return [command for pid, command in _running(str(self.directory)) if pid != self._pid]

    @property
    def text(self) -> str:
        """Everything it has said."""
        return "".join(self.out)

    @property
    def _pid(self) -> int:
        return self._process.pid if self._process else 0

    async def _read(self, enough: Callable[[str], bool]) -> None:
        assert self._process is not None
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            self.out.append(line.decode())
            if enough(self.out[-1]):
                return


def _running(mark: str) -> list[tuple[int, str]]:
    """Processes whose command or environment carries the mark."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                command = (entry / "cmdline").read_bytes()
                environment = (entry / "environ").read_bytes()
            except OSError:  # it has ended meanwhile, or is somebody else's
                continue
            if mark.encode() in command + environment:
                found.append((int(entry.name), command.replace(b"\0", b" ").decode(errors="replace")))
    return found


@pytest.fixture
async def demo() -> AsyncIterator[Demo]:
    """A demo that ends with the test; its folder is short of name, since sockets lie in it (108 bytes at most)."""
    with tempfile.TemporaryDirectory(prefix="demo-") as folder:
        running = Demo(Path(folder))
        yield running
        if running.processes():
            await running.kill()


def leaves_nothing(demo: Demo) -> None:
    """No process of it is left, and no file."""
    assert demo.processes() == []
    assert list(demo.directory.iterdir()) == []


async def interrupted_cleanly(demo: Demo) -> None:
    """Ctrl-C ends it with one line, and leaves nothing."""
    assert await demo.interrupt() == 130
    assert "interrupted; stopping everything" in demo.text
    assert "Traceback" not in demo.text
    leaves_nothing(demo)


def exports(demo: Demo) -> dict[str, str]:
    """The variables that it told people to set."""
    words = [line.split() for line in demo.out if line.split()[:1] == ["export"]]
    return dict(variable.split("=", 1) for _, variable in words)


@pytest.mark.needs("time")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
async def test_the_demo_replaces_the_member_and_reports(
    demo: Demo, tmp_path_factory: pytest.TempPathFactory, kubernetes: str
) -> None:
    file = tmp_path_factory.mktemp("report") / "report.json"
    await demo.start("--kubernetes", kubernetes, "--json", str(file))
    assert await demo.end() == 0, demo.text
    report = json.loads(file.read_text())
    holds(report)
    assert (report["kubernetes"] == "simulated") == (kubernetes == "simulated")
    assert f"real: etcd {report['etcd']}, from " in demo.text
    assert (f"real: Kubernetes {report['kubernetes']} (" in demo.text) == (kubernetes == "real")
    assert "Web UI: http://127.0.0.1:" in demo.text
    assert f"done   {LAST_STEP}" in demo.text
    assert "Replaced; no write lost" in demo.text
    leaves_nothing(demo)


@pytest.mark.needs("minutes")
async def test_it_names_the_programs_that_it_runs_and_ctrl_c_ends_them(demo: Demo) -> None:
    await demo.start()
    await demo.until("done   cordon_node")
    real = default_control_plane() == "real"
    assert any("kube-apiserver" in command for command in demo.processes()) == real
    assert ("real: Kubernetes v1." in demo.text) == real
    assert ("Fallback: the control plane is simulated" in demo.text) != real
    assert "real: Temporal CLI 1." in demo.text
    await interrupted_cleanly(demo)


@pytest.mark.needs("time")
@pytest.mark.parametrize("moment", ["Temporal answers", "three nodes are registered"])
async def test_ctrl_c_leaves_nothing_behind(demo: Demo, moment: str) -> None:
    await demo.start()
    await demo.until(moment)
    await interrupted_cleanly(demo)


@pytest.mark.needs("time")
async def test_a_demo_that_is_killed_takes_its_processes_along(demo: Demo) -> None:
    await demo.start()
    await demo.until("done   cordon_node")
    assert len(demo.processes()) > 3
    await demo.kill()
    assert demo.processes() == []


@pytest.mark.needs("time")
async def test_it_can_be_looked_at_until_ctrl_c(demo: Demo) -> None:
    await demo.start(
        "--keep", "--drain", "replica", "--pdb", "keep", "--fault", "wipe", "--replica", "leader"
    )
    await demo.until("tail -f ")
    said = exports(demo)
    assert said["KUBECONFIG"] in (str(path) for path in demo.directory.rglob("kubeconfig"))
    assert said["TEMPORAL_ADDRESS"].startswith("127.0.0.1:")
    assert await demo.interrupt() == 130
    assert "Replaced; no write lost" in demo.text
    leaves_nothing(demo)


@pytest.mark.needs("time")
async def test_a_worker_that_dies_is_named_with_its_last_words(demo: Demo) -> None:
    await demo.start()
    await demo.until("done   cordon_node")
    (worker,) = [pid for pid, command in _running(str(demo.directory)) if "worker.py" in command]
    os.kill(worker, signal.SIGKILL)
    assert await demo.end() == 1
    _, _, last_words = demo.text.partition("the worker has ended; its log ends with:")
    assert '"activity": ' in last_words
    leaves_nothing(demo)


@pytest.mark.needs("minutes")
async def test_a_lab_that_cannot_start_is_one_sentence(
    demo: Demo, tmp_path_factory: pytest.TempPathFactory
) -> None:
    empty = tmp_path_factory.mktemp("empty")
    await demo.start("--etcd", str(empty))
    assert await demo.end() == 2
    assert f"replace-etcd: the lab did not start: {empty} holds no etcd and no etcdctl" in demo.text
    assert "Traceback" not in demo.text
    leaves_nothing(demo)

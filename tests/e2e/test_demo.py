"""The demo command checks its own result, and leaves no process or file behind however it ends."""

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
from tests.support.demo_report import holds

pytestmark = pytest.mark.timeout(600)
WITHIN = 480.0
SIMULATED = ("--kubernetes", "simulated")


class Demo:
    """One run of the demo command; its own temporary directory identifies all of its processes."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.out: list[str] = []
        self._process: asyncio.subprocess.Process | None = None

    async def start(self, *words: str) -> None:
        """Start the demo."""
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
        """Wait until the demo prints the given text."""
        async with asyncio.timeout(WITHIN):
            await self._read(lambda line: says in line)
        assert says in self.out[-1], self.text

    async def end(self) -> int:
        """Wait until the demo has exited."""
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
        """Kill the demo and wait until its child processes have exited."""
        assert self._process is not None
        if self.is_running:
            self._process.kill()
        async with asyncio.timeout(30):
            await self._process.wait()
            while True:
                if not self.processes():
                    return
                await asyncio.sleep(0.1)

    def processes(self) -> list[str]:
        """Return the demo's running processes, except the main process."""
        return [command for pid, command in _running(str(self.directory)) if pid != self._pid]

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.returncode is None

    @property
    def text(self) -> str:
        """Return all output so far."""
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
            except OSError:  # the process has exited, or belongs to another user
                continue
            if mark.encode() in command + environment:
                found.append((int(entry.name), command.replace(b"\0", b" ").decode(errors="replace")))
    return found


@pytest.fixture
async def demo() -> AsyncIterator[Demo]:
    """A demo that ends with the test; its directory has a short name, since socket paths are limited to 108 bytes."""
    with tempfile.TemporaryDirectory(prefix="demo-") as folder:
        running = Demo(Path(folder))
        yield running
        if running.is_running or running.processes():
            await running.kill()


def leaves_nothing(demo: Demo) -> None:
    """Assert that the demo has left no process and no file."""
    assert demo.processes() == []
    assert list(demo.directory.iterdir()) == []


async def interrupted_cleanly(demo: Demo) -> None:
    """Assert that Ctrl-C ends the demo with one line of output, and leaves nothing behind."""
    assert await demo.interrupt() == 130
    assert "interrupted; stopping everything" in demo.text
    assert "Traceback" not in demo.text
    leaves_nothing(demo)


def exports(demo: Demo) -> dict[str, str]:
    """Return the environment variables that the demo asks the user to set."""
    words = [line.split() for line in demo.out if line.split()[:1] == ["export"]]
    return dict(variable.split("=", 1) for _, variable in words)


@pytest.mark.tier("all")
async def test_the_demo_replaces_the_member_and_reports(
    demo: Demo, tmp_path_factory: pytest.TempPathFactory
) -> None:
    file = tmp_path_factory.mktemp("report") / "report.json"
    kubernetes = default_control_plane()
    await demo.start("--json", str(file))
    assert await demo.end() == 0, demo.text
    report = json.loads(file.read_text())
    holds(report)
    assert (report["kubernetes"] == "simulated") == (kubernetes == "simulated")
    assert f"real: etcd {report['etcd']}, from " in demo.text
    assert (f"real: Kubernetes {report['kubernetes']} (" in demo.text) == (kubernetes == "real")
    assert "Web UI: http://127.0.0.1:" in demo.text
    assert "done   releasing the lock" in demo.text
    assert "Replaced; no write lost" in demo.text
    leaves_nothing(demo)


@pytest.mark.tier("all")
async def test_the_demo_recovers_a_lost_quorum(demo: Demo) -> None:
    await demo.start("--fault", "quorum", *SIMULATED)
    assert await demo.end() == 0, demo.text
    assert ("The quorum is lost" in demo.text, "Recovered; three voters" in demo.text) == (True, True)
    leaves_nothing(demo)


@pytest.mark.tier("all")
async def test_demo_lists_its_programs_and_ctrl_c_ends_them(demo: Demo) -> None:
    await demo.start()
    await demo.until("done   cordoning the node")
    real = default_control_plane() == "real"
    assert any("kube-apiserver" in command for command in demo.processes()) == real
    assert ("real: Kubernetes v1." in demo.text) == real
    assert ("Fallback: the control plane is simulated" in demo.text) != real
    assert "real: Temporal CLI 1." in demo.text
    await interrupted_cleanly(demo)


@pytest.mark.tier("all")
@pytest.mark.parametrize("moment", ["Temporal answers", "three nodes are registered"])
async def test_ctrl_c_leaves_nothing_behind(demo: Demo, moment: str) -> None:
    await demo.start()
    await demo.until(moment)
    await interrupted_cleanly(demo)


@pytest.mark.tier("all")
async def test_killing_the_demo_ends_its_processes(demo: Demo) -> None:
    await demo.start(*SIMULATED)
    await demo.until("done   cordoning the node")
    assert len(demo.processes()) > 3
    await demo.kill()
    assert demo.processes() == []


@pytest.mark.tier("all")
async def test_lab_can_be_inspected_until_ctrl_c(demo: Demo) -> None:
    await demo.start(
        *SIMULATED, "--keep", "--drain", "replica", "--pdb", "keep", "--fault", "wipe", "--replica", "leader"
    )
    await demo.until("tail -f ")
    said = exports(demo)
    assert said["KUBECONFIG"] in (str(path) for path in demo.directory.rglob("kubeconfig"))
    assert said["TEMPORAL_ADDRESS"].startswith("127.0.0.1:")
    assert Path(said["REPLACE_ETCD_AUDIT"].removeprefix("sqlite:///")) in demo.directory.rglob("audit.db")
    assert await demo.interrupt() == 130
    assert "Replaced; no write lost" in demo.text
    leaves_nothing(demo)


@pytest.mark.tier("all")
async def test_dead_worker_is_reported_with_its_last_output(demo: Demo) -> None:
    await demo.start(*SIMULATED)
    await demo.until("done   cordoning the node")
    (worker,) = [pid for pid, command in _running(str(demo.directory)) if "worker.py" in command]
    os.kill(worker, signal.SIGKILL)
    assert await demo.end() == 1
    _, _, last_words = demo.text.partition("the worker has ended; its log ends with:")
    assert '"activity": ' in last_words
    leaves_nothing(demo)


@pytest.mark.tier("ci")
async def test_lab_start_failure_is_reported_in_one_sentence(
    demo: Demo, tmp_path_factory: pytest.TempPathFactory
) -> None:
    empty = tmp_path_factory.mktemp("empty")
    await demo.start("--etcd", str(empty))
    assert await demo.end() == 2
    assert f"replace-etcd: the lab did not start: {empty} holds no etcd and no etcdctl" in demo.text
    assert "Traceback" not in demo.text
    leaves_nothing(demo)

"""Runs `replace-etcd demo` as a process, and checks that it leaves no process or file behind."""

import asyncio
import os
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path

import pytest

WITHIN = 480.0


class Demo:
    """One run of the demo command; its own temporary directory identifies all of its processes."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.out: list[str] = []
        self._process: asyncio.subprocess.Process | None = None

    async def start(self, *words: str, prefix: Sequence[str] = ()) -> None:
        """Start the demo; `prefix` is a command that runs it."""
        self._process = await asyncio.create_subprocess_exec(
            *prefix,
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
        return [command for pid, command in marked_processes(str(self.directory)) if pid != self._pid]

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


def marked_processes(mark: str) -> list[tuple[int, str]]:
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


async def interrupted_cleanly(demo: Demo, code: int = 130) -> None:
    """Assert that Ctrl-C ends the demo with one line of output, and leaves nothing behind."""
    assert await demo.interrupt() == code
    assert "interrupted; stopping everything" in demo.text
    assert "Traceback" not in demo.text
    leaves_nothing(demo)

"""The first process of a lab, which no other process of the lab outlives.

In a PID namespace the kernel kills the other processes when this process exits. Without namespaces, this process
inherits the lab's orphans and kills them itself.

It starts the supervisor and reaps orphans. It exits with the supervisor, or a few seconds after the runner has closed
its end of the lifeline, a pipe that also closes when the runner is killed. It imports no other lab module.
"""

import ctypes
import os
import select
import signal
import sys
from contextlib import suppress
from pathlib import Path

PATIENCE_SECONDS = 10
PR_SET_CHILD_SUBREAPER = 36


def main() -> int:
    """Run `python -m lab.supervisor` with this program's arguments; the first is the lifeline's descriptor."""
    lifeline = int(sys.argv[1])
    wake_up, wake_up_writer = os.pipe()
    os.set_blocking(wake_up_writer, False)
    signal.set_wakeup_fd(wake_up_writer)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.signal(signal.SIGTERM, lambda *_: None)
    words = [sys.executable, "-m", "lab.supervisor", *sys.argv[1:]]
    become_subreaper()
    supervisor = os.posix_spawn(sys.executable, words, os.environ)
    code = _watch(supervisor, lifeline, wake_up)
    if os.getpid() != 1:
        kill_descendants()
    return code


def become_subreaper() -> None:
    """Let orphans of this process's children become its own children, so that their exit status is seen."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def kill_descendants() -> None:
    """Kill the children of a subreaper until none is left."""
    while children := _children():
        for pid in children:
            with suppress(ProcessLookupError, ChildProcessError):  # a thread of asyncio has reaped the child
                os.kill(pid, signal.SIGKILL)
                os.waitpid(pid, 0)


def _children() -> list[int]:
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has ended
            _state, parent, *_ = (process / "stat").read_bytes().rpartition(b")")[2].split()
            if int(parent) == os.getpid():
                found.append(int(process.name))
    return found


def _watch(supervisor: int, lifeline: int, wake_up: int) -> int:
    waiting_for, timeout = [lifeline, wake_up], None
    while True:
        ready, _, _ = select.select(waiting_for, [], [], timeout)
        if not ready:
            return 1
        if wake_up in ready:
            os.read(wake_up, 4096)
        if lifeline in ready and not os.read(lifeline, 1):
            waiting_for, timeout = [wake_up], PATIENCE_SECONDS
            os.kill(supervisor, signal.SIGTERM)
        ended = _reap(supervisor)
        if ended is not None:
            return ended


def _reap(supervisor: int) -> int | None:
    """Reap every child that has exited; return the supervisor's exit code if the supervisor was among them."""
    result = None
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return result
        if pid == 0:
            return result
        if pid == supervisor:
            result = os.waitstatus_to_exitcode(status) & 0x7F


if __name__ == "__main__":
    sys.exit(main())

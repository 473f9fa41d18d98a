"""A fork server that starts programs without repeating their imports, which take seconds of CPU time.

The server imports the product once and forks for each program. Each program is still a process with its own
environment, streams, signals and exit code. One server starts `replace-etcd`, `worker.py` and pytest's workers. Tests
that need the installed program start it themselves.
"""

import gc
import json
import os
import pkgutil
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import NoReturn

from lab.nodes.launcher import pidfd_open
from replace_etcd.cli import commands
from replace_etcd.runtime.process import run_and_exit

COMMAND, WORKER, PYTHON = "replace_etcd.cli", "worker", "python"
HURRIED_WORKER = "worker with a short lease"
TOO = ("pytest", "replace_etcd.api.server", "lab.runner", "lab.temporal_server", "lab.kube_client")
CLIENT = Path(__file__).with_name("command_client.py")
ADDRESS = "COMMAND_SERVER"


def program(name: str) -> list[str]:
    """Return the command prefix that runs a module's `main`, or Python's `-c`, through the server."""
    if ADDRESS not in os.environ:
        os.environ[ADDRESS] = _start()
    return [sys.executable, "-I", "-S", str(CLIENT), os.environ[ADDRESS], name]


def _start() -> str:
    """Start the server, which exits with this process. Clients wait until it has finished its imports."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("")  # Linux chooses an abstract socket name
        listener.listen()
        subprocess.Popen(
            [sys.executable, "-P", __file__, str(listener.fileno())],
            stdin=subprocess.PIPE,
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        name: bytes = listener.getsockname()
    return name[1:].decode()


def _serve(listener: socket.socket) -> NoReturn:
    for found in pkgutil.iter_modules(commands.__path__):  # the CLI imports a command only when it is run
        import_module(f"{commands.__name__}.{found.name}")
    programs = {name: import_module(name).main for name in (COMMAND, WORKER)} | {PYTHON: _python}
    programs[HURRIED_WORKER] = _hurried_worker
    for name in TOO:
        import_module(name)
    gc.freeze()  # a garbage collection would copy the pages that the children share
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        ready, _, _ = select.select([listener, sys.stdin], [], [])
        if sys.stdin in ready:
            os.killpg(0, signal.SIGKILL)
        connection, _ = listener.accept()
        if os.fork() == 0:
            _attend(connection, programs)
        connection.close()


def _hurried_worker() -> int:
    with import_module("tests.support.faults.lease").short_lease():
        return import_module(WORKER).main()


def _python() -> None:
    """Imitate `python -c`, which is how pytest starts its workers."""
    main = sys.modules["__main__"] = ModuleType(
        "__main__"
    )  # what multiprocessing imports in each of its processes
    exec(sys.argv[sys.argv.index("-c") + 1], vars(main))  # noqa: S102 - the code comes from pytest


def _attend(connection: socket.socket, programs: dict[str, Callable[[], int | None]]) -> NoReturn:
    """Run one program, and send its client the process id and then the exit code."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    _, streams, _, _ = socket.recv_fds(connection, 1, 3)
    with connection.makefile() as request:
        (name, *words), environment, directory = json.load(request)
    pid = os.fork()
    if pid == 0:
        connection.close()
        _take_over(streams, environment, directory)
        sys.argv = ["replace-etcd", *words]
        run_and_exit(programs[name])
    for stream in streams:
        os.close(stream)
    with suppress(BrokenPipeError):
        connection.sendall(f"{pid}\n".encode())
    status = _wait(pid, connection)
    with suppress(BrokenPipeError):
        connection.sendall(f"{os.waitstatus_to_exitcode(status)}\n".encode())
    os._exit(0)


def _wait(pid: int, connection: socket.socket) -> int:
    """Return the program's status. A client cannot forward SIGKILL, so the program is killed with its client."""
    events = select.poll()
    events.register(pidfd_open(pid), select.POLLIN)
    events.register(connection, select.POLLHUP)
    if connection.fileno() in dict(events.poll()):
        os.kill(pid, signal.SIGKILL)
    return os.waitpid(pid, 0)[1]


def _take_over(streams: list[int], environment: dict[str, str], directory: str) -> None:
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))

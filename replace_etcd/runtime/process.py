"""Exits a process with the intended exit code, although Temporal's SDK has native threads.

If such a thread calls into Python while the interpreter shuts down, the process aborts with SIGABRT, about once in
thirty times under load. A worker that has reported why it cannot start would then appear to have crashed. So this
module runs the exit functions, flushes the streams, and skips the shutdown of the interpreter.

No process prints a traceback: an uncaught error takes one line, also in a thread or a background task.
"""

import atexit
import gc
import io
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from replace_etcd.runtime import defects
from replace_etcd.runtime.files import UMASK

YOUNG_OBJECTS = 50_000
"""Allocations between two garbage collections. With Python's default, imports and lists of pods trigger hundreds."""


def run_and_exit(main: Callable[[], int | None]) -> NoReturn:
    """Run a main function and exit with its code; after an exception, print its line and exit with 1."""
    os.umask(UMASK)
    _hide_tracebacks()
    gc.set_threshold(YOUNG_OBJECTS)
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.platform == "win32":
        sys.stdout.reconfigure(errors="replace")  # the code page of a pipe lacks most characters
    code: int | str | None
    try:
        code = main()
    except SystemExit as request:
        code = request.code
    except KeyboardInterrupt:
        code = 128 + signal.SIGINT
    except BaseException as error:  # a server has replaced the hook, to log the error
        sys.excepthook(type(error), error, error.__traceback__)
        code = 1
    if isinstance(code, str):
        sys.stderr.write(code + "\n")
        code = 1
    atexit._run_exitfuncs()
    logging.shutdown()
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError as error:
            if not isinstance(error, BrokenPipeError):  # a reader such as `head` may leave early
                _print_error(error)
            code = code or 1
    os._exit(code or 0)


def _hide_tracebacks() -> None:
    sys.excepthook = lambda _kind, error, _trace: _print_error(error)
    threading.excepthook = lambda failed: _print_error(failed.exc_value)
    sys.unraisablehook = lambda failed: _print_error(failed.exc_value)
    logging.lastResort = _WithoutLog(logging.WARNING)


def _print_error(error: BaseException | None) -> None:
    if error is not None and not isinstance(error, SystemExit):  # which ends a thread without an error
        with suppress(OSError):  # without standard error, only the exit code is left
            sys.stderr.write(f"replace-etcd: {defects.line_about(error)}\n")


class _WithoutLog(logging.Handler):
    """Prints what libraries log in a process without a log, such as asyncio about a task that has failed."""

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            _print_error(record.exc_info[1])
        else:
            with suppress(OSError):
                sys.stderr.write(f"{record.getMessage()}\n")

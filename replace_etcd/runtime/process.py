"""Exits a process with the intended exit code, although Temporal's SDK has native threads.

If such a thread calls into Python while the interpreter shuts down, the process aborts with SIGABRT, about once in
thirty times under load. A worker that has reported why it cannot start would then appear to have crashed. So this
module runs the exit functions, flushes the streams, and skips the shutdown of the interpreter.
"""

import atexit
import gc
import io
import logging
import os
import sys
from collections.abc import Callable
from typing import NoReturn

YOUNG_OBJECTS = 50_000
"""Allocations between two garbage collections. With Python's default, imports and lists of pods trigger hundreds."""


def run_and_exit(main: Callable[[], int | None]) -> NoReturn:
    """Run a main function and exit with its code; after an exception, print it and exit with 1."""
    gc.set_threshold(YOUNG_OBJECTS)
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.platform == "win32":
        sys.stdout.reconfigure(errors="replace")  # the code page of a pipe lacks most characters
    code: int | str | None
    try:
        code = main()
    except SystemExit as request:
        code = request.code
    except Exception:  # printed as the interpreter would
        sys.excepthook(*sys.exc_info())
        code = 1
    if isinstance(code, str):
        sys.stderr.write(code + "\n")
        code = 1
    atexit._run_exitfuncs()
    logging.shutdown()
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    os._exit(code or 0)

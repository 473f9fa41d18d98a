"""Runs the command line as if on Windows: `python as_windows.py WORDS`. Nothing here has run on a real Windows.

What Windows lacks is taken away. Only the product sees `win32`, because libraries would then load Windows' own modules.
"""

import asyncio
import builtins
import os
import select
import signal
import sys
import types

UNIX_MODULES = {"fcntl", "termios", "resource", "pwd", "grp", "pty", "tty"}
CONSOLE = types.SimpleNamespace(
    kbhit=lambda: bool(select.select([0], [], [], 0)[0]), getwch=lambda: os.read(0, 1).decode()
)
real_import = builtins.__import__


def is_product(names):
    return (names or {}).get("__name__", "").startswith(("replace_etcd", "worker", "lab"))


class Platform(str):
    __hash__ = str.__hash__

    def __eq__(self, other):
        return other == ("win32" if is_product(sys._getframe(1).f_globals) else "linux")


def windows_import(name, names=None, *more, **named):
    if is_product(names) and name in UNIX_MODULES:
        raise ModuleNotFoundError(name)
    return CONSOLE if is_product(names) and name == "msvcrt" else real_import(name, names, *more, **named)


def not_implemented(*_):
    raise NotImplementedError


if __name__ == "__main__":
    del sys.path[0]
    sys.platform, builtins.__import__ = Platform("linux"), windows_import
    del signal.SIGHUP, os.uname, os.getuid, os.geteuid, os.tcgetpgrp, os.getpgrp
    asyncio.SelectorEventLoop.add_signal_handler = asyncio.SelectorEventLoop.add_reader = not_implemented
    from replace_etcd.cli import main

    main()

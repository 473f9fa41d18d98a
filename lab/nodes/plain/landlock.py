"""Confines a process to some files, with the kernel's Landlock, which needs no privilege and also binds root.

https://docs.kernel.org/userspace-api/landlock.html
"""

import ctypes
import os
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

CREATE_RULESET, ADD_RULE, RESTRICT_SELF = 444, 445, 446
ASK_VERSION, PATH_BENEATH = 1, 1
PR_SET_NO_NEW_PRIVS = 38
EXECUTE, WRITE_FILE, READ_FILE, READ_DIRECTORY, TRUNCATE = 1, 1 << 1, 1 << 2, 1 << 3, 1 << 14
READ = EXECUTE | READ_FILE | READ_DIRECTORY
OF_FILES = EXECUTE | WRITE_FILE | READ_FILE | TRUNCATE
ALL_BUT_TRUNCATE = TRUNCATE - 1
WITH_RENAME, WITH_TRUNCATE = 2, 3
"""Versions of Landlock. The first version forbids each rename into another directory, which the wipe needs."""

_libc = ctypes.CDLL(None, use_errno=True)


def version() -> int:
    """Return the kernel's version of Landlock; -1 if the kernel or a seccomp filter denies Landlock."""
    return int(_libc.syscall(CREATE_RULESET, None, ctypes.c_size_t(0), ASK_VERSION))


def is_available() -> bool:
    """Whether this machine can confine a container: Linux 5.19 and newer can, if Landlock is switched on."""
    return version() >= WITH_RENAME


@contextmanager
def confinement(readable: Iterable[str], writable: Iterable[str]) -> Iterator[Callable[[], None]]:
    """Yield a function that confines the calling process and its descendants to the files below these paths."""
    everything = ALL_BUT_TRUNCATE | (TRUNCATE if version() >= WITH_TRUNCATE else 0)
    attributes = struct.pack("=Q", everything)
    ruleset = _checked(_libc.syscall(CREATE_RULESET, attributes, ctypes.c_size_t(len(attributes)), 0))

    def confine() -> None:
        _checked(_libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
        _checked(_libc.syscall(RESTRICT_SELF, ruleset, 0))

    try:
        for paths, rights in ((readable, READ), (writable, everything)):
            for path in filter(os.path.exists, paths):
                _allow(ruleset, path, rights if os.path.isdir(path) else rights & OF_FILES)
        yield confine
    finally:
        os.close(ruleset)


def _allow(ruleset: int, path: str, rights: int) -> None:
    descriptor = os.open(path, os.O_PATH)
    try:
        _checked(_libc.syscall(ADD_RULE, ruleset, PATH_BENEATH, struct.pack("=Qi", rights, descriptor), 0))
    finally:
        os.close(descriptor)


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"Landlock: {os.strerror(number)}")
    return result

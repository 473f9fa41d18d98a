"""A pytest plugin that ends a test which has outlived its timeout, and names the test.

pytest-timeout raises an exception once, in whichever code is running. A background task can swallow that exception, and
the clean-up that follows has no timeout at all. So a thread ends the whole process a little later; labs and servers end
with the process that started them.
"""

import faulthandler
import os
import threading

import pytest

GRACE = 20.0
"""Seconds for the clean-up after a timeout. With the default timeout, a test ends within three minutes."""
STDERR: pytest.StashKey[int] = pytest.StashKey()


def pytest_configure(config):
    config.stash[STDERR] = os.dup(2)  # during a test, pytest captures the original


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    seconds = _timeout_of(item)
    if not seconds:
        return (yield)
    watchdog = threading.Timer(seconds + min(GRACE, seconds), _end, [item, seconds])
    watchdog.daemon = True
    watchdog.start()
    try:
        return (yield)
    finally:
        watchdog.cancel()


def _timeout_of(item):
    if mark := item.get_closest_marker("timeout"):
        return float(mark.args[0])
    given = item.config.getoption("timeout")
    return float(item.config.getini("timeout") or 0) if given is None else given


def _end(item, seconds):
    stderr = item.config.stash[STDERR]
    os.write(stderr, f"\nFAILED {item.nodeid} hangs: it has not ended after its {seconds:.0f} s\n".encode())
    faulthandler.dump_traceback(stderr)
    os._exit(1)

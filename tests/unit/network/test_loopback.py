"""The audit hook that blocks external connections from test processes. The tests only raise audit events."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.suite import loopback

SWALLOWING_TEST = """
import contextlib, sys

def test_it():
    with contextlib.suppress(AssertionError):
        sys.audit("socket.connect", None, ("192.0.2.1", 443))

def test_another():
    sys.audit("socket.connect", None, ("127.0.0.1", 443))
"""


@pytest.mark.parametrize(
    ("event", "arguments"),
    [
        ("socket.connect", (None, ("192.0.2.1", 443))),
        ("socket.connect", (None, ("2001:db8::1", 443, 0, 0))),
        ("socket.connect", (None, ("outside.example", 443))),
        ("socket.sendto", (None, ("10.244.0.7", 53))),
        ("socket.getaddrinfo", ("outside.example", 443, 0, 0, 0)),
        ("socket.getaddrinfo", (b"outside.example", 443, 0, 0, 0)),
        ("socket.gethostbyname", ("outside.example",)),
        ("socket.gethostbyaddr", ("192.0.2.1",)),
    ],
)
def test_external_connections_and_lookups_are_refused(event: str, arguments: tuple[object, ...]) -> None:
    with pytest.raises(AssertionError, match=f"{event} leaves this machine"):
        sys.audit(event, *arguments)
    loopback.refused.clear()  # the refusal was expected, so it must not fail this test


@pytest.mark.parametrize(
    ("event", "arguments"),
    [
        ("socket.connect", (None, ("127.0.0.1", 443))),
        ("socket.connect", (None, ("::ffff:127.0.0.1", 443, 0, 0))),
        ("socket.connect", (None, ("localhost", 443))),
        ("socket.connect", (None, "/run/lab.sock")),
        ("socket.connect", (None, (0, 0))),  # netlink
        ("socket.sendmsg", (None, None)),
        ("socket.getaddrinfo", (None, 443, 0, 0, 0)),
        ("socket.getaddrinfo", ("192.0.2.1", 443, 0, 0, 0)),  # a numeric address needs no DNS query
    ],
)
def test_local_connections_are_allowed(event: str, arguments: tuple[object, ...]) -> None:
    sys.audit(event, *arguments)


def test_a_test_that_swallows_the_refusal_still_fails(tmp_path: Path) -> None:
    file = tmp_path / "test_swallowing.py"
    file.write_text(SWALLOWING_TEST)
    own = (
        "--rootdir",
        tmp_path,
        "-c",
        "/dev/null",
        "-p",
        "no:cacheprovider",
        "-p",
        "tests.support.suite.loopback",
    )
    run = subprocess.run(
        [sys.executable, "-m", "pytest", *own, file],
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""},
    )
    assert "1 failed, 1 passed" in run.stdout, run.stdout + run.stderr
    assert "Failed: socket.connect leaves this machine: 192.0.2.1" in run.stdout

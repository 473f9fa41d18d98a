"""The network monitor, under which CI runs all tests, detects attempts to contact other machines."""

import sys

import pytest

from lab.nodes.network import GATEWAY
from tests.support.network.watched import attempts

# The gateway belongs to the monitor's own network namespace.
CONNECTING_SCRIPT = f"""
import contextlib, socket
with contextlib.suppress(OSError):
    socket.create_connection(("{GATEWAY}", 9))
with contextlib.suppress(OSError):
    socket.getaddrinfo("outside.example", 443)
with contextlib.suppress(OSError):
    socket.create_connection(("127.0.0.1", 9))
"""


@pytest.mark.needs("namespaces")
async def test_external_connections_and_dns_queries_are_reported() -> None:
    assert await attempts(sys.executable, "-c", CONNECTING_SCRIPT) == [
        f"TCP to {GATEWAY} port 9",
        "DNS query for outside.example",
    ]

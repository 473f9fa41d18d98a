"""Reserves ports for processes that restart on the same port, which must stay free while they are down.

The kernel takes the ports for outgoing connections and for port 0 from its ephemeral range, so such a port may be in
use when the process restarts (https://docs.kernel.org/networking/ip-sysctl.html, ip_local_port_range).
"""

import random
import socket
from pathlib import Path

RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
LOWEST = 10_000
TRIES = 100


def reserve() -> socket.socket:
    """Listen on a port below the ephemeral range. Close the socket to hand the port to its process."""
    end = int(RANGE.read_text().split()[0])
    for _ in range(TRIES):
        try:
            return socket.create_server(("127.0.0.1", random.randrange(LOWEST, end)))  # noqa: S311 - no secret
        except OSError:
            continue
    raise OSError(f"no free port from {LOWEST} to {end}")

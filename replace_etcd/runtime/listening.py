"""Lets one manifest serve IPv4, IPv6 and dual-stack clusters: the host `::` stands for every address of the machine."""

import socket
from contextlib import ExitStack

ANY_IPV6 = "::"
ANY_IPV4 = "0.0.0.0"  # noqa: S104 - only in place of, or beside, the host `::`
BACKLOG = 256


def hosts_of(host: str) -> list[str]:
    """Return the hosts that need a socket each.

    A single socket for both families would report an IPv4 client as `::ffff:10.0.0.1`, which matches no trusted proxy.
    """
    if host != ANY_IPV6:
        return [host]
    return [ANY_IPV6, ANY_IPV4] if socket.has_dualstack_ipv6() else [ANY_IPV4]


def listen(host: str, port: int) -> list[socket.socket]:
    """Return the listening sockets of a host."""
    with ExitStack() as opened:
        listeners = []
        for address in hosts_of(host):
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            listener = socket.create_server((address, port), family=family, backlog=BACKLOG)
            listeners.append(opened.enter_context(listener))
        opened.pop_all()
    return listeners


def for_one_socket(address: str) -> str:
    """Adapt `HOST:PORT` for a library that opens one socket: `[::]` becomes `0.0.0.0` on a machine without IPv6."""
    host, _, port = address.rpartition(":")
    return f"{ANY_IPV4}:{port}" if hosts_of(host.strip("[]")) == [ANY_IPV4] else address

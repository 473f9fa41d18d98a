"""Checks, before anything starts, whether etcd's pods can run as plain processes on this machine."""

import errno
import socket

from lab.fixture.names import CERTIFICATES, CLIENT_PORT, DATA_DIRECTORY, METRICS_PORT, PEER_PORT
from lab.nodes.images import TOOLS
from lab.nodes.kubelet_api import PORT as KUBELET_PORT
from lab.nodes.plain.addresses import UNCLAIMED_ADDRESS
from lab.nodes.plain.launcher import why_taken


def obstacle() -> str:
    """Return what would keep the pods from starting; empty if nothing would. The launcher checks each mount again."""
    for path in (DATA_DIRECTORY, CERTIFICATES, TOOLS):
        if reason := why_taken(path):
            return reason
    for port in (CLIENT_PORT, PEER_PORT, METRICS_PORT, KUBELET_PORT):
        if is_taken_everywhere(port):
            return f"a program listens on port {port} of all addresses"
    return ""


def is_taken_everywhere(port: int) -> bool:
    """Whether the port is taken on the whole loopback. The trial does not listen, so it disturbs no other trial."""
    with socket.socket() as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            trial.bind((UNCLAIMED_ADDRESS, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return True
    return False

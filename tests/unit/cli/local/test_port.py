"""The port of the local Temporal server is free, and the kernel gives it to none of the server's other listeners."""

import socket

import pytest

from replace_etcd.cli.local import server_host

FIRST_EPHEMERAL_PORT = 32768


def test_port_is_below_the_ephemeral_range():
    assert server_host.Host()._port < FIRST_EPHEMERAL_PORT


def test_taken_port_is_never_chosen(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        monkeypatch.setattr(server_host, "PORTS", [taken.getsockname()[1]])
        with pytest.raises(OSError, match="no port from"):
            server_host.free_port()

"""A pytest plugin that fails a test whose own process resolves or contacts any host but this machine.

Python raises an audit event before such a call, and an exception in the audit hook prevents the call. Processes that
tests start are not covered here; CI watches those (tests/support/network). The lab's addresses are not allowed either:
its networks are unreachable from this process, so a packet to them would leave the machine.
"""

import sys
from collections.abc import Generator
from ipaddress import IPv6Address, ip_address
from typing import Any

import pytest

CONTACTS = ("socket.connect", "socket.sendto", "socket.sendmsg")
LOOKUPS = ("socket.getaddrinfo", "socket.gethostbyname")
REVERSE_LOOKUP = "socket.gethostbyaddr"
refused: list[str] = []
"""Reported again at the end of the test, which may have swallowed the exception."""


def pytest_configure() -> None:
    """Install the audit hook, which stays until the process exits."""
    sys.addaudithook(_refuse)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    """Fail the test, its setup or its teardown if a call was refused during it."""
    try:
        return (yield)
    finally:
        said = "; ".join(refused)
        refused.clear()
        if said:
            pytest.fail(said)


pytest_runtest_setup = pytest_runtest_teardown = pytest_runtest_call


def _refuse(event: str, arguments: tuple[Any, ...]) -> None:
    if not event.startswith("socket."):  # most events, of which imports have many thousands
        return
    if event in CONTACTS:
        host = _host(arguments[-1])
    elif event in LOOKUPS or event == REVERSE_LOOKUP:
        host = arguments[0]
    else:
        return
    if not (_is_here(host) or (event in LOOKUPS and _is_address(host))):
        refused.append(f"{event} leaves this machine: {host}")
        raise AssertionError(refused[-1])


def _host(address: Any) -> Any:
    """Return the host of an internet address. A Unix socket's address is a path, and a netlink socket's has numbers."""
    return address[0] if isinstance(address, tuple) and isinstance(address[0], str) else None


def _is_address(host: str | bytes | None) -> bool:
    """Whether the host is a numeric address, which needs no lookup."""
    try:
        ip_address(_text(host))
    except ValueError:
        return False
    return True


def _is_here(host: str | bytes | None) -> bool:
    name = _text(host)
    if not _is_address(name):
        return name in {"", "localhost"}
    address = ip_address(name)
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        address = address.ipv4_mapped
    return address.is_loopback or address.is_unspecified


def _text(host: str | bytes | None) -> str:
    return host.decode() if isinstance(host, bytes) else host or ""

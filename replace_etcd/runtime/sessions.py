"""HTTP sessions that connect directly, through an HTTP proxy, or through a SOCKS5 proxy (`ssh -D`).

aiohttp does not support SOCKS. It is given a socket that the proxy has connected, and runs TLS over that socket as
usual, so `tls-server-name` and client certificates work through the proxy too.
"""

import socket
from ipaddress import ip_address, ip_network
from typing import Any
from urllib.parse import unquote, urlsplit
from urllib.request import getproxies_environment

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from python_socks import ProxyError, ProxyType
from python_socks.async_.asyncio import Proxy

PORTS = {"http": 80, "https": 443}
THIS_MACHINE = ("localhost", "127.0.0.0/8", "::1")
SOCKS = ("socks5", "socks5h")  # with either scheme, kubectl lets the proxy resolve the server's name
SCHEMES = ("http", "https", *SOCKS)
SOCKS_PORT = 1080


def proxy_for(server: str) -> str | None:
    """Return the URL of the proxy that HTTPS_PROXY and NO_PROXY select, as in kubectl; None for a direct connection.

    Unlike kubectl, Python ignores networks (10.0.0.0/8) in NO_PROXY, so a worker in a pod would send requests for its
    own cluster's API server to the proxy. With `trust_env`, aiohttp would also send passwords from ~/.netrc.
    """
    address, environment = urlsplit(server), getproxies_environment()
    proxy = environment.get(address.scheme)
    host, port = address.hostname or "", address.port or PORTS.get(address.scheme)
    direct = [*THIS_MACHINE, *environment.get("no", "").lower().split(",")]
    if not proxy or any(_matches(entry.strip(), host, port) for entry in direct):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(entry: str, host: str, port: int | None) -> bool:
    """Whether a NO_PROXY entry (an address, a network or a domain, optionally with a port) matches the host."""
    if entry == "*" or _in_network(entry, host):
        return True
    name, _, wanted = entry.rpartition(":")
    if name and wanted.isdigit():
        return int(wanted) == port and _matches(name.strip("[]"), host, port)
    domain = entry.removeprefix("*")
    return bool(domain) and (host == domain or host.endswith(f".{domain.removeprefix('.')}"))


def _in_network(network: str, host: str) -> bool:
    try:
        return ip_address(host) in ip_network(network, strict=False)
    except ValueError:  # the entry or the host is a name, not an address
        return False


def create_session(proxy: str | None, **options: Any) -> aiohttp.ClientSession:
    """Return a session whose requests and WebSockets use this proxy, if one is given."""
    # Each watch keeps a connection: a pool with a limit would block requests while a hundred steps wait.
    if proxy and urlsplit(proxy).scheme in SOCKS:
        return aiohttp.ClientSession(connector=_SocksConnector(proxy, limit=0), **options)
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), proxy=proxy, **options)


class _SocksConnector(aiohttp.TCPConnector):
    """A connector that opens its sockets through a SOCKS5 proxy."""

    def __init__(self, proxy: str, **options: Any) -> None:
        super().__init__(resolver=_PassThroughResolver(), use_dns_cache=False, **options)
        address = urlsplit(proxy)
        self._proxy = Proxy(
            ProxyType.SOCKS5,
            address.hostname or "",
            address.port or SOCKS_PORT,
            unquote(address.username or ""),
            unquote(address.password or ""),
            rdns=True,
        )

    async def _wrap_create_connection(
        self, *args: Any, addr_infos: Any, req: Any, timeout: aiohttp.ClientTimeout, **options: Any
    ) -> Any:
        host, port = addr_infos[0][-1][:2]
        try:
            opened = await self._proxy.connect(host, port, timeout=timeout.sock_connect)
        except (ProxyError, OSError) as error:
            raise aiohttp.ClientConnectorError(
                req.connection_key, OSError(None, f"SOCKS proxy: {error}")
            ) from error
        return await self._wrap_existing_connection(*args, req=req, timeout=timeout, sock=opened, **options)


class _PassThroughResolver(AbstractResolver):
    """A resolver that returns host names unchanged, because only the proxy may be able to resolve them."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [ResolveResult(hostname=host, host=host, port=port, family=family, proto=0, flags=0)]

    async def close(self) -> None:
        """Nothing to close."""

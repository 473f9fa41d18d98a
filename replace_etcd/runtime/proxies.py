"""Selects the proxy for a server from the environment (HTTPS_PROXY, NO_PROXY), as kubectl does.

Unlike kubectl, Python ignores networks (10.0.0.0/8) in NO_PROXY, so a worker in a pod would send requests for its own
cluster's API server to the proxy. With `trust_env`, aiohttp would also send passwords from ~/.netrc.
"""

from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit
from urllib.request import getproxies_environment

PORTS = {"http": 80, "https": 443}
THIS_MACHINE = ("localhost", "127.0.0.0/8", "::1")


def proxy_for(server: str) -> str | None:
    """Return the proxy's URL; None if the server is contacted directly."""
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

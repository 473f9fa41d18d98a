"""The proxy that the environment names for a server (HTTPS_PROXY, NO_PROXY), as for kubectl.

Python reads NO_PROXY otherwise than kubectl: without networks (10.0.0.0/8), so that a worker in a pod would ask the
proxy for the API server beside it. With `trust_env`, aiohttp would also send passwords from ~/.netrc.
"""

from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit
from urllib.request import getproxies_environment

PORTS = {"http": 80, "https": 443}
THIS_MACHINE = ("localhost", "127.0.0.0/8", "::1")


def proxy_for(server: str) -> str | None:
    """Return the proxy's URL; None where the server is contacted directly."""
    address, environment = urlsplit(server), getproxies_environment()
    proxy = environment.get(address.scheme)
    host, port = address.hostname or "", address.port or PORTS.get(address.scheme)
    direct = [*THIS_MACHINE, *environment.get("no", "").lower().split(",")]
    if not proxy or any(_names(entry.strip(), host, port) for entry in direct):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _names(entry: str, host: str, port: int | None) -> bool:
    """Whether an entry of NO_PROXY names the host: an address, a network, or a domain, perhaps with a port."""
    if entry == "*" or _has(entry, host):
        return True
    name, _, wanted = entry.rpartition(":")
    if name and wanted.isdigit():
        return int(wanted) == port and _names(name.strip("[]"), host, port)
    domain = entry.removeprefix("*")
    return bool(domain) and (host == domain or host.endswith(f".{domain.removeprefix('.')}"))


def _has(network: str, host: str) -> bool:
    try:
        return ip_address(host) in ip_network(network, strict=False)
    except ValueError:  # one of them is a name
        return False

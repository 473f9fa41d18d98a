"""The pod network of the lab: a bridge that all nodes and pods share, inside the lab's own network namespace.

It simulates the CNI plug-in. As on a real cluster every pod has an address and a loopback of its own, and a pod that
is created again gets a new address. Nothing is routed: neither pods nor nodes can be reached from the host.
"""

import asyncio
import itertools
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from lab.binaries import system_program
from lab.nodes import commands

BRIDGE = "lab0"
ADD_BRIDGE = f"link add {BRIDGE} address 02:00:00:00:00:01 type bridge"
"""A bridge without a MAC address of its own takes the lowest one among its ports.

A pod that comes or goes would then cut the other pods off from the DNS server until their ARP entries expire.
"""
POD_NETWORK = IPv4Network("10.244.0.0/16")
GATEWAY = POD_NETWORK[1]
NODE_NETWORK = IPv4Network("192.168.77.0/24")


@dataclass(frozen=True)
class Sandbox:
    """A pod's place in the network."""

    address: str
    network: str
    """What the launcher needs to put a process there: the path of the network namespace, or else the address."""
    link: str = ""


class PodNetwork:
    """Creates and removes the network namespaces of pods."""

    def __init__(self) -> None:
        self._ip = str(system_program("ip"))
        self._unshare = str(system_program("unshare"))
        self._nsenter = str(system_program("nsenter"))
        self._numbers = itertools.count(10)
        self._pauses: dict[Sandbox, asyncio.subprocess.Process] = {}
        """A process that only sleeps holds each network namespace open. Kubernetes calls that process `pause`."""

    async def start(self, nodes: int) -> list[str]:
        """Create the bridge with the gateway's address and one per node; return the nodes' addresses."""
        addresses = [str(NODE_NETWORK[10 + number]) for number in range(1, nodes + 1)]
        lines = ["link set lo up", ADD_BRIDGE, f"link set {BRIDGE} up"]
        lines.append(f"addr add {GATEWAY}/{POD_NETWORK.prefixlen} dev {BRIDGE}")
        lines += [f"addr add {address}/{NODE_NETWORK.prefixlen} dev {BRIDGE}" for address in addresses]
        # Leads nowhere, but a real API server needs a default route.
        lines.append(f"route add default dev {BRIDGE}")
        await self._batch(lines)
        return addresses

    async def create(self) -> Sandbox:
        """Create a network namespace with a loopback and an address that no pod had before."""
        number = next(self._numbers)
        address, link = self._address(number), f"pod{number}"
        pause = await asyncio.create_subprocess_exec(
            self._unshare,
            "--net",
            "sh",
            "-c",
            "echo ready; exec sleep infinity",
            stdout=asyncio.subprocess.PIPE,
        )
        assert pause.stdout is not None  # noqa: S101 - a pipe was asked for
        await pause.stdout.readline()
        await self._batch(
            [
                f"link add {link} type veth peer name eth0 netns {pause.pid}",
                f"link set {link} master {BRIDGE} up",
            ]
        )
        sandbox = Sandbox(str(address), f"/proc/{pause.pid}/ns/net", link)
        self._pauses[sandbox] = pause
        await self._batch(self._inside(address), self._nsenter, f"--net={sandbox.network}")
        return sandbox

    async def remove(self, sandbox: Sandbox) -> None:
        """Delete the pod's link and release its network namespace; idempotent."""
        pause = self._pauses.pop(sandbox, None)
        if pause is not None and pause.returncode is None:
            pause.kill()
            await pause.wait()
        try:
            await self._batch([f"link del {sandbox.link}"])
        except commands.CommandFailed:  # the kernel removed the link with the namespace
            return

    async def set_link(self, sandbox: Sandbox, *, up: bool) -> None:
        """Disconnect the pod from the network, even from its own node, or reconnect it."""
        await self._batch([f"link set {sandbox.link} {'up' if up else 'down'}"])

    async def set_route(self, sandbox: Sandbox, address: str, *, cut: bool) -> None:
        """Drop the pod's packets to an address; with `cut=False`, make every address reachable again."""
        line = f"route replace blackhole {address}" if cut else "route flush type blackhole"
        await self._batch([line], self._nsenter, f"--net={sandbox.network}")

    def _address(self, number: int) -> IPv4Address:
        return POD_NETWORK[number]

    def _inside(self, address: IPv4Address) -> list[str]:
        return [
            "link set lo up",
            f"addr add {address}/{POD_NETWORK.prefixlen} dev eth0",
            "link set eth0 up",
            f"route add default via {GATEWAY}",
        ]

    async def _batch(self, lines: list[str], *prefix: str) -> None:
        await commands.run(*prefix, self._ip, "-batch", "-", feed="\n".join(lines) + "\n")

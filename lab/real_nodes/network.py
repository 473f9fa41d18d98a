"""The network between real nodes: a bridge in the lab's network namespace, and a routed subnet for each node's pods.

The API server, the cluster DNS and the image registry listen on the bridge's address. No route leads anywhere else.
"""

from collections.abc import Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path

from lab.binaries import system_program
from lab.nodes import commands
from lab.nodes.network import ADD_BRIDGE, BRIDGE, NODE_NETWORK, POD_NETWORK

GATEWAY = str(NODE_NETWORK[1])


def node_address(number: int) -> str:
    """The address of the node with this number; numbers start at 1."""
    return str(NODE_NETWORK[10 + number])


def pod_subnet(number: int) -> IPv4Network:
    """The addresses of the pods of the node with this number."""
    return IPv4Network((POD_NETWORK[256 * number], 24))


async def create_bridge(nodes: int) -> None:
    """Create the bridge, and the lab's routes to the pod subnet of each node."""
    await ip(
        [
            "link set lo up",
            ADD_BRIDGE,
            f"addr add {GATEWAY}/{NODE_NETWORK.prefixlen} dev {BRIDGE}",
            f"link set {BRIDGE} up",
            *map(_route_to_pods, range(1, nodes + 1)),
        ]
    )
    # A router answers "network unreachable" for the outside; a mere host would let the sender wait for its timeout.
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")  # noqa: ASYNC240 - a kernel setting does not block


async def connect(number: int, nodes: int, pid: int) -> None:
    """Connect the network namespace of a process to the bridge, as the node with this number."""
    peer = f"eth0 address {_hardware_address(number)} netns {pid}"
    await ip(
        [f"link add node{number} type veth peer name {peer}", f"link set node{number} master {BRIDGE} up"]
    )
    inside = [
        "link set lo up",
        f"addr add {node_address(number)}/{NODE_NETWORK.prefixlen} dev eth0",
        "link set eth0 up",
        f"route add default via {GATEWAY}",
        f"route add unreachable {pod_subnet(number)}",  # each pod that exists has a more specific route
        *(_route_to_pods(other) for other in range(1, nodes + 1) if other != number),
    ]
    await ip(inside, pid)


async def disconnect(number: int) -> None:
    """Remove a node's link, so that its peers' packets are lost and their connections are not closed."""
    with suppress(commands.CommandFailed):  # the node was never connected
        await ip([f"link del node{number}"])


async def set_isolated(pid: int, *, isolated: bool) -> None:
    """Drop every packet that enters or leaves the network namespace of a process, or stop doing so."""
    rules = "-A INPUT ! -i lo -j DROP\n-A OUTPUT ! -o lo -j DROP\n" if isolated else ""
    restore = str(system_program("iptables-restore"))
    await commands.run(*_entering(pid), restore, feed=f"*filter\n{rules}COMMIT\n")


async def ip(lines: Sequence[str], pid: int | None = None) -> None:
    """Run commands of `ip` in the lab's network namespace, or in that of a process."""
    entering = _entering(pid) if pid else []
    await commands.run(*entering, str(system_program("ip")), "-batch", "-", feed="\n".join(lines) + "\n")


def _entering(pid: int) -> list[str]:
    return [str(system_program("nsenter")), f"--net=/proc/{pid}/ns/net"]


def _route_to_pods(number: int) -> str:
    return f"route add {pod_subnet(number)} via {node_address(number)}"


def _hardware_address(number: int) -> str:
    """Return a fixed MAC address, so that the other nodes' ARP caches stay valid when a node is turned on again."""
    return f"02:00:00:00:00:{number + 1:02x}"

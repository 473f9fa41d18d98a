"""Finds which ports pods can reach while the kernel enforces the NetworkPolicies of `deploy/kubernetes`.

Each pod has its own network namespace, with a packet filter that allows what the policy in its manifest allows. All
other packets are rejected at once, so that nothing waits for a timeout. This module is also the program that tries
every port, and must run in the namespaces of `lab.namespaces.isolation`.
"""

import asyncio
import ctypes
import json
import os
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml

from lab.binaries import system_program
from lab.nodes import commands
from lab.nodes.network import GATEWAY, PodNetwork, Sandbox
from tests.support.repository.documents import ROOT

Json = dict[str, Any]
LIBC = ctypes.CDLL(None, use_errno=True)
MANIFESTS = {"worker": "worker.yaml", "api": "api/api.yaml"}
NAMESPACES: dict[str, Json] = {"monitoring": {"replace-etcd/access": "allowed"}, "stranger": {}}
"""The labels of the namespaces of other pods."""
DNS = 53
PORTS = (DNS, 443, 2379, 4318, 5432, 6443, 7233, 8080, 9090)
SECONDS = 5.0
REPLIES = "-m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT"


def packet_filter(file: str, namespaces: Mapping[str, Json]) -> str:
    """Return the input of `iptables-restore` for a manifest's pod; `namespaces` maps addresses to namespace labels.

    The pod's node can always reach the pod, because Kubernetes exempts the kubelet's probes from every policy.
    """
    text = (ROOT / "deploy" / "kubernetes" / file).read_text()
    found = {one["kind"]: one["spec"] for one in yaml.safe_load_all(text)}
    (container,) = found["Deployment"]["template"]["spec"]["containers"]
    named = {port["name"]: port["containerPort"] for port in container["ports"]}
    lines = ["*filter", f"-A INPUT -s {GATEWAY} -j ACCEPT", f"-A INPUT {REPLIES}", f"-A OUTPUT {REPLIES}"]
    policy = found["NetworkPolicy"]
    for chain, rules in (("INPUT", policy["ingress"]), ("OUTPUT", policy["egress"])):
        for rule in rules:
            for port in rule["ports"]:
                number, protocol = named.get(port["port"], port["port"]), port.get("protocol", "TCP").lower()
                what = f"-p {protocol} --dport {number} -j ACCEPT"
                lines += [f"-A {chain} {peer} {what}" for peer in _peers(rule, namespaces)]
    return "\n".join((*lines, "-A INPUT -j REJECT", "-A OUTPUT -j REJECT", "COMMIT\n"))


def _peers(rule: Json, namespaces: Mapping[str, Json]) -> Iterator[str]:
    """Return the addresses that a rule selects by namespace labels; a rule without peers selects all addresses."""
    if "from" not in rule:
        yield ""
    for peer in rule.get("from", []):
        wanted = peer["namespaceSelector"]["matchLabels"].items()
        yield from (f"-s {address}" for address, labels in namespaces.items() if wanted <= labels.items())


async def enforce(pod: Sandbox, rules: str) -> None:
    """Apply a packet filter in a pod's network namespace."""
    enter = (str(system_program("nsenter")), f"--net={pod.network}")
    await commands.run(*enter, str(system_program("iptables-restore")), feed=rules)


@contextmanager
def inside(pod: Sandbox) -> Iterator[None]:
    """Enter the pod's network namespace. A socket that is opened in the block stays in that namespace."""
    with Path("/proc/self/ns/net").open() as home, Path(pod.network).open() as other:
        _enter(other.fileno())
        try:
            yield
        finally:
            _enter(home.fileno())


def _enter(namespace: int) -> None:
    if LIBC.setns(namespace, 0) != 0:  # a Python that was built for an old glibc lacks os.setns
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _reached(address: str) -> list[int]:
    """The ports that accept a connection."""
    found = []
    for port in PORTS:
        try:
            socket.create_connection((address, port), SECONDS).close()
        except ConnectionRefusedError, PermissionError:
            continue
        found.append(port)
    return found


def _sends(address: str, port: int) -> bool:
    """Whether the packet filter lets a datagram out."""
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        try:
            sender.sendto(b"", (address, port))
        except PermissionError:
            return False
    return True


async def main() -> dict[str, list[int] | bool]:
    """Find which ports each pod reaches on the others. Every pod listens on all ports; `world` has no policy."""
    network = PodNetwork()
    await network.start(nodes=0)
    pods = {name: await network.create() for name in (*MANIFESTS, *NAMESPACES, "world")}
    namespaces = {pods[name].address: labels for name, labels in NAMESPACES.items()}
    for name, file in MANIFESTS.items():
        await enforce(pods[name], packet_filter(file, namespaces))
    listeners = []
    for pod in pods.values():
        with inside(pod):
            listeners += [socket.create_server(("", port)) for port in PORTS]
    found: dict[str, list[int] | bool] = {
        f"node to {name}": _reached(pods[name].address) for name in MANIFESTS
    }
    for name in MANIFESTS:
        with inside(pods[name]):
            found[f"{name} to world"] = _reached(pods["world"].address)
            found[f"{name} to DNS"] = _sends(pods["world"].address, DNS)
            found[f"{name} to another UDP port"] = _sends(pods["world"].address, DNS + 1)
        for other in NAMESPACES:
            with inside(pods[other]):
                found[f"{other} to {name}"] = _reached(pods[name].address)
    for listener in listeners:
        listener.close()
    return found


if __name__ == "__main__":
    print(json.dumps(asyncio.run(main())))  # noqa: T201

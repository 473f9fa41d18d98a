"""Runs a command in an isolated network, and reports the non-loopback addresses that it tried to reach.

This module is also the monitor program, which `attempts` starts in namespaces of its own. The command gets a network
namespace like that of a pod in the lab. Its gateway and name server is the monitor's namespace, where the kernel treats
every address as local and refuses each connection at once. Nothing else is connected. The command has no IPv6 beyond
its loopback.
"""

import asyncio
import json
import os
import socket
import subprocess
import sys
import tempfile
from contextlib import suppress
from ipaddress import IPv4Address
from pathlib import Path

from lab.binaries import system_program
from lab.namespaces import isolation
from lab.nodes import commands
from lab.nodes.dns import parse_question
from lab.nodes.network import BRIDGE, GATEWAY, PodNetwork

EVERY_ADDRESS_IS_OURS = ("route", "replace", "local", "default", "dev", "lo", "table", "main")
# The host's resolver and its name cache listen on Unix sockets, which a network namespace does not isolate.
FILES = {
    "/etc/resolv.conf": f"nameserver {GATEWAY}\n",
    "/etc/nsswitch.conf": "hosts: files dns\n",
    "/run/nscd/socket": "",
}
IPV4 = 0x0800
PROTOCOLS = {socket.IPPROTO_TCP: "TCP", socket.IPPROTO_UDP: "UDP"}
UDP_HEADER = 8
LARGEST = 65_535


async def watching(report: Path) -> list[str]:
    """Return the prefix that runs a command under the monitor, which writes its findings to `report`."""
    return [*await isolation(), sys.executable, "-m", "tests.support.network.watched", str(report)]


async def attempts(*command: str) -> list[str]:
    """Run a command, which must succeed, and return the external destinations that it tried to reach."""
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder) / "report.json"
        process = await asyncio.create_subprocess_exec(
            *(*await watching(report), *command),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        try:
            out, _ = await asyncio.wait_for(process.communicate(), 120)
        finally:
            if process.returncode is None:
                process.kill()  # and the kernel ends everything in its namespaces
                await process.wait()
        assert process.returncode == 0, out.decode(errors="replace")
        found: list[str] = json.loads(report.read_text())
        return found


def main(report: str, *command: str) -> int:
    """Run the command, write the report, and return the command's exit code."""
    with (
        tempfile.TemporaryDirectory() as folder,
        socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as tap,
    ):
        _replace_files(Path(folder))
        code = asyncio.run(_run(command, tap))
        Path(report).write_text(json.dumps(_received(tap)))
        return code


async def _run(command: tuple[str, ...], tap: socket.socket) -> int:
    network = PodNetwork()
    await network.start(nodes=0)
    await commands.run(str(system_program("ip")), *EVERY_ADDRESS_IS_OURS)
    pod = await network.create()
    tap.bind((BRIDGE, IPV4))
    enter = (str(system_program("nsenter")), f"--net={pod.network}")
    code = await asyncio.to_thread(_run_as_init, *enter, *command)
    await network.remove(pod)
    return code


def _run_as_init(*command: str) -> int:
    """Run the command to completion, and reap orphaned processes, since this process is PID 1 of the namespace."""
    process = subprocess.Popen(command)
    while True:
        pid, status = os.wait()
        if pid == process.pid:
            process.returncode = os.waitstatus_to_exitcode(status)
            return process.returncode


def _replace_files(folder: Path) -> None:
    """Bind-mount the resolver configuration of `FILES`, in this mount namespace only."""
    for path, text in FILES.items():
        if os.path.exists(path):
            file = folder / Path(path).name
            file.write_text(text)
            subprocess.run([system_program("mount"), "--bind", file, os.path.realpath(path)], check=True)


def _received(tap: socket.socket) -> list[str]:
    """Return the distinct destinations of the packets that the command sent."""
    found: dict[str, None] = {}
    tap.setblocking(False)
    with suppress(BlockingIOError):
        while True:
            packet, (_, _, kind, *_) = tap.recvfrom(LARGEST)
            if kind != socket.PACKET_OUTGOING:  # outgoing packets are our own refusals
                found[_described(packet)] = None
    return list(found)


def _described(packet: bytes) -> str:
    """Describe an IPv4 packet: its destination or, for a DNS query, the requested name."""
    protocol, address, payload = packet[9], IPv4Address(packet[16:20]), packet[(packet[0] & 15) * 4 :]
    if protocol not in PROTOCOLS:
        return f"IP protocol {protocol} to {address}"
    port = int.from_bytes(payload[2:4], "big")
    if (protocol, port) == (socket.IPPROTO_UDP, socket.getservbyname("domain")):
        return f"DNS query for {parse_question(payload[UDP_HEADER:])[0]}"
    return f"{PROTOCOLS[protocol]} to {address} port {port}"


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

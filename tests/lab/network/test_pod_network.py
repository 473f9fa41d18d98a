"""The network of the lab's pods, on the real kernel."""

import json
import sys

import pytest

from lab.namespaces import isolation
from lab.nodes import commands

POD_COMES_AND_GOES = """
import asyncio, subprocess
from lab.binaries import system_program
from lab.nodes.network import BRIDGE, PodNetwork

def show_bridge():
    subprocess.run([system_program("ip"), "-json", "link", "show", BRIDGE], check=True)

async def main():
    network = PodNetwork()
    await network.start(nodes=0)
    show_bridge()
    pod = await network.create()
    show_bridge()
    await network.remove(pod)
    show_bridge()

asyncio.run(main())
"""


@pytest.mark.tier("ci")
@pytest.mark.needs("namespaces")
async def test_gateway_keeps_its_mac_address_when_a_pod_comes_and_goes():
    """The other pods have that address in their ARP caches, and send their DNS queries there."""
    shown = await commands.run(*await isolation(), sys.executable, "-c", POD_COMES_AND_GOES)
    before, with_pod, after = (json.loads(line)[0]["address"] for line in shown.splitlines())
    assert before == with_pod == after

"""Each fault takes effect before it is reported, shows as it does on a real cluster, and costs one member only."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from lab.client import LabClient, LabError
from lab.fixture.names import NAMESPACE, REPLICAS
from lab.kube_client import KubeClient
from lab.options import LabOptions
from lab.runner import running_lab
from replace_etcd.cli.commands.lab import break_lab, print_status, turn_on
from tests.lab.simulation.nodes import pods
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]


@pytest.fixture
async def broken(tmp_path: Path) -> AsyncIterator[LabClient]:
    """A lab of the test's own, to be broken."""
    async with running_lab(LabOptions(kubernetes="simulated"), tmp_path) as lab:
        await lab.start_traffic()
        yield lab


async def pod(lab: LabClient, name: str) -> pods.Json:
    """A pod of the user cluster."""
    async with KubeClient.from_kubeconfig(lab.kubeconfig) as client:
        return await client.get("pods", name, NAMESPACE)


async def test_a_hung_member_looks_well_until_its_probe_fails(broken: LabClient) -> None:
    """Its process is there, its pod Ready for some ten seconds: ask etcd, not Kubernetes."""
    await broken.destroy("kube-etcd-0", "hang")
    assert pods.ready(await pod(broken, "kube-etcd-0"))

    async def unready() -> bool:
        return not pods.ready(await pod(broken, "kube-etcd-0"))

    await until(unready)
    assert pods.restarts(await pod(broken, "kube-etcd-0")) == 0
    await still_written(broken)


async def test_the_leader_is_found_and_another_member_takes_over(broken: LabClient) -> None:
    """`leader` stands for whoever leads when the fault is asked for."""
    with pytest.raises(LabError, match="there are kube-etcd-0, kube-etcd-1, kube-etcd-2 and leader"):
        await broken.destroy("kube-etcd-7", "wipe")
    leader = (await broken.status()).leader
    assert leader in REPLICAS
    assert await broken.destroy("leader", "corrupt-wal") == leader

    async def another_leads() -> bool:
        return (await broken.status()).leader not in {None, leader}

    await until(another_leads)


async def test_etcd_needs_no_api_server_and_the_evidence_none_of_the_judge(broken: LabClient) -> None:
    """Killed, the API server answers nobody, and members and writes go on; started, everything is as it was."""
    members = await broken.members()
    await broken.control_plane("kill")
    with pytest.raises(aiohttp.ClientError):
        await pod(broken, "kube-etcd-0")
    assert await broken.members() == members
    assert [member.name for member in members] == list(REPLICAS)
    await broken.control_plane("start")
    assert pods.ready(await pod(broken, "kube-etcd-0"))
    await broken.stop_traffic()
    evidence = await broken.evidence()
    assert evidence.on_disk == list(REPLICAS)
    assert len(evidence.acknowledged) > 0
    assert all(set(evidence.acknowledged) <= set(evidence.read[name]) for name in REPLICAS)
    assert {seen.pod for seen in evidence.sightings} == set(REPLICAS)


async def test_a_node_is_turned_off_and_on_by_the_command_line(
    broken: LabClient, capsys: pytest.CaptureFixture[str]
) -> None:
    """Kubernetes has noticed when the first command ends; after the second, the member serves as before."""
    directory = broken.layout.directory
    await break_lab(directory, None, "node-2", "corrupt-wal")
    await print_status(directory, as_json=False)
    assert "node-2  not Ready, turned off" in capsys.readouterr().out
    await turn_on(directory, "node-2")

    async def whole() -> bool:
        status = await broken.status()
        return len(status.members) == 3 and all(member.healthy for member in status.members)

    await until(whole)
    await print_status(directory, as_json=False)
    assert "turned off" not in capsys.readouterr().out


async def still_written(lab: LabClient) -> None:
    """Writes are acknowledged after the fault, too."""
    status = await lab.status()
    assert status.traffic is not None
    before = status.traffic.acknowledged

    async def more() -> bool:
        found = (await lab.status()).traffic
        return found is not None and found.acknowledged > before + 20

    await until(more)
    assert (await asyncio.wait_for(lab.status(), 5)).failed is not None

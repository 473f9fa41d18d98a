"""Each release of etcd answers the lab's leases and watches as the judge assumes."""

from types import SimpleNamespace

import pytest

from lab import etcd_gateway
from lab.binaries import distributed_etcd_folder, etcd_assets
from lab.etcd_gateway import EtcdGateway, Login, Refused, Unreachable
from lab.workload import PREFIX, Workload
from tests.support.etcd.loopback_etcd import loopback_etcd
from tests.support.etcd.scripted_etcd import NAMES
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("all"), pytest.mark.timeout(600)]
MEMBER = NAMES[0]


@pytest.fixture(params=[distributed_etcd_folder(), *etcd_assets()], ids=lambda folder: folder.name)
async def etcd(request, tmp_path):
    async with loopback_etcd(request.param, tmp_path, password="secret") as running:
        await running.enable_authentication()
        await running.make_leader(NAMES[1])
        yield running


@pytest.fixture
async def gateway(etcd, monkeypatch):
    monkeypatch.setattr(etcd_gateway, "CLIENT_PORT", etcd.url(MEMBER).rpartition(":")[2])
    client = SimpleNamespace(certificate=etcd.directory / "root.pem", key=None)
    files = SimpleNamespace(ca=etcd.directory / "ca.pem", client=client)
    connected = EtcdGateway(files, lambda _: "127.0.0.1", "127.0.0.1", Login("root", etcd.password))
    yield connected
    await connected.close()


async def test_renewals_events_a_missing_lease_and_a_missing_leader_are_seen(etcd, gateway):
    workload = Workload(gateway, [MEMBER])

    async def is_served():
        return workload.report().lease_renewals and workload.report().watched_events

    async def has_expiry():
        return workload.report().expired_leases

    async def has_no_leader():
        try:
            await gateway.renew(MEMBER, "1", timeout=2)
        except (Refused, Unreachable) as error:
            return isinstance(error, Refused) and "no leader" in str(error)

    await workload.start()
    await until(is_served)
    for lease in (await gateway.call(MEMBER, "lease/leases"))["leases"]:
        await gateway.revoke(MEMBER, lease["ID"])
    await until(has_expiry)
    await workload.stop()
    keys, _ = await gateway.keys(MEMBER, PREFIX)
    assert workload.harm({MEMBER: keys}, [], None).missed_events == 0

    for peer in NAMES[1:]:
        etcd.stop(peer)
    await until(has_no_leader)
    assert await gateway.is_running(MEMBER)
    etcd.stop(MEMBER)
    assert not await gateway.is_running(MEMBER)

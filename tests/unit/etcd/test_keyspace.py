"""A hash reads the whole database: a run compares once, and the members take turns."""

import asyncio
from functools import partial

import pytest

from replace_etcd.cluster import POD
from replace_etcd.errors import HashWithheld, NotYet, PreconditionFailed
from replace_etcd.etcd import keyspace
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.health import read_health
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.preflight.recheck import Moment, recheck_before_change
from tests.support.doubles.recheck import TARGET, still
from tests.support.etcd.scripted_etcd import NAMES, ScriptedEtcd


@pytest.fixture(autouse=True)
def in_a_run(monkeypatch):
    monkeypatch.setattr(keyspace, "HASH_PAUSE_SECONDS", 0.0)
    monkeypatch.setattr(keyspace, "CONFIRM_SECONDS", 0.0)
    monkeypatch.setattr(keyspace, "current_run_id", lambda: "run-1")


def hashed(etcd):
    return [asked.split()[0] for asked in etcd.asked if asked.endswith("hashkv")]


def container_of(etcd, pod):
    status = {"name": TARGET.container, "restartCount": 0, "state": {"running": {}}}
    return etcd.objects[POD.plural, pod].setdefault("status", {"containerStatuses": [status]})[
        "containerStatuses"
    ][0]


async def compared():
    """Return an etcd whose survivors were compared, and its next recheck."""
    etcd = still()
    for survivor in TARGET.survivors:
        container_of(etcd, survivor.pod)
    tools = etcd.tools()
    recheck = partial(recheck_before_change, tools, Survivors(tools), TARGET, moment=Moment.REMOVAL)
    await recheck()
    return etcd, recheck


async def test_run_hashes_each_survivor_once():
    etcd, recheck = await compared()
    await recheck()
    await recheck()
    assert hashed(etcd) == ["kube-etcd-0", "kube-etcd-2"]


def restart(etcd, _):
    container_of(etcd, "kube-etcd-2")["restartCount"] = 1


def stopped_container(etcd, _):
    container_of(etcd, "kube-etcd-2")["state"] = {"terminated": {}}


def election(etcd, _):
    etcd.members[0].leader = etcd.members[2].leader = 12


def other_members(etcd, _):
    etcd.members[0].listed = etcd.members[2].listed = [10, 12]


def alarm(etcd, _):
    etcd.alarms = [{"memberID": 11, "alarm": 1}]


def another_run(_, monkeypatch):
    monkeypatch.setattr(keyspace, "current_run_id", lambda: "run-2")


@pytest.mark.parametrize("change", [restart, stopped_container, election, other_members, alarm, another_run])
async def test_change_is_followed_by_a_new_comparison(change, monkeypatch):
    etcd, recheck = await compared()
    change(etcd, monkeypatch)
    etcd.members[2].hash = 1
    with pytest.raises(PreconditionFailed, match="hashkv differs"):
        await recheck()


async def test_old_comparison_is_repeated(monkeypatch):
    monkeypatch.setattr(keyspace, "OLD_SECONDS", 0.0)
    etcd, recheck = await compared()
    etcd.members[2].hash = 1
    with pytest.raises(PreconditionFailed, match="hashkv differs"):
        await recheck()


async def test_difference_never_counts_as_a_comparison_that_stands():
    etcd, recheck = await compared()
    restart(etcd, None)
    etcd.members[2].hash = 1
    for _ in range(2):
        with pytest.raises(PreconditionFailed, match="hashkv differs"):
            await recheck()


class WatchedEtcd(ScriptedEtcd):
    """Three members whose hashes last until `may_end` is set."""

    def __init__(self):
        super().__init__()
        self.members[1].answers = True
        self.has_begun, self.may_end = asyncio.Event(), asyncio.Event()
        self.running = self.most_at_once = 0
        self.after_hash = lambda: None

    async def execute(self, *arguments, **limits):
        self.running += 1
        self.most_at_once = max(self.most_at_once, self.running)
        self.has_begun.set()
        await asyncio.sleep(0)
        await self.may_end.wait()
        answer = await super().execute(*arguments, **limits)
        self.running -= 1
        self.after_hash()
        return answer


async def test_no_hash_begins_while_an_abandoned_hash_runs():
    etcd = WatchedEtcd()
    tools = etcd.tools()
    abandoned = asyncio.create_task(keyspace.read_hashes(EtcdClient(tools), TARGET, NAMES))
    await etcd.has_begun.wait()
    abandoned.cancel()
    await asyncio.wait([abandoned])
    later = [asyncio.create_task(keyspace.read_hashes(EtcdClient(tools), TARGET, NAMES)) for _ in range(2)]
    etcd.may_end.set()
    await asyncio.gather(*later)
    assert (etcd.most_at_once, len(hashed(etcd)), tools.hashing) == (1, 7, {})


@pytest.mark.parametrize("last_hash", [99, 1])
async def test_members_that_have_agreed_are_not_all_hashed_again_after_a_compaction(last_hash):
    etcd = WatchedEtcd()
    etcd.may_end.set()
    etcd.members[2].hash = last_hash

    def compact():
        for member in etcd.members if len(hashed(etcd)) == 2 else []:
            member.compacted += 1

    etcd.after_hash = compact
    hashes = await keyspace.read_hashes(EtcdClient(etcd.tools()), TARGET, NAMES)
    assert [each.hash for each in hashes.values()] == [99, 99, last_hash]
    assert hashed(etcd) == [*NAMES, *NAMES[1:]]


async def test_slow_hashes_are_not_repeated_twenty_times(monkeypatch):
    monkeypatch.setattr(keyspace, "HASH_SECONDS", 0.0)
    etcd = ScriptedEtcd()
    etcd.members[2].hashes = False
    large = TARGET.model_copy(update={"database_bytes": 4 * 10**9})
    with pytest.raises(NotYet, match="could not be compared"):
        await keyspace.read_hashes(EtcdClient(etcd.tools()), large, ["kube-etcd-0", "kube-etcd-2"])
    assert hashed(etcd).count("kube-etcd-0") == 3


LIVEZ = {"httpGet": {"path": "/livez", "port": 2381}, "timeoutSeconds": 5}
"""Three failures, ten seconds apart, take 25 s."""


def with_probe(probe, size):
    etcd = still()
    for member in etcd.members:
        member.database_bytes = size
    for name in NAMES:
        etcd.objects[POD.plural, name]["spec"]["containers"] = [
            {"name": TARGET.container, "livenessProbe": probe}
        ]
    return etcd


@pytest.mark.parametrize(
    ("probe", "gigabytes", "is_hashed"),
    [
        (LIVEZ, 1.2, True),
        (LIVEZ, 1.3, False),
        (LIVEZ | {"failureThreshold": 8}, 3, True),
        (LIVEZ | {"timeoutSeconds": 15}, 2.2, True),
        (LIVEZ | {"timeoutSeconds": 15}, 2.3, False),
        ({"httpGet": {"path": "/health", "port": 2379}, "failureThreshold": 1}, 0.2, True),
        ({"exec": {"command": ["/opt/bitnami/scripts/etcd/healthcheck.sh"]}}, 4, False),
        ({"tcpSocket": {"port": 2379}}, 8, True),
        (None, 8, True),
    ],
)
async def test_member_is_hashed_only_if_its_liveness_probe_waits_for_that(probe, gigabytes, is_hashed):
    etcd = with_probe(probe, int(gigabytes * 10**9))
    pods = [each.pod for each in TARGET.survivors]
    health = await read_health(EtcdClient(etcd.tools()), TARGET, pods, listed_by=pods)
    assert hashed(etcd) == (pods if is_hashed else [])
    assert (health.comparison == "equal hashkv", health.unanswered) == (is_hashed, [])


async def test_recheck_passes_without_a_hash_that_could_kill_a_survivor():
    etcd = with_probe(LIVEZ, 4 * 10**9)
    tools = etcd.tools()
    assert await recheck_before_change(tools, Survivors(tools), TARGET, moment=Moment.REMOVAL) == []
    assert hashed(etcd) == []


async def test_database_that_has_shrunk_is_hashed_again():
    etcd = with_probe(LIVEZ, 10**6)
    planned = TARGET.model_copy(update={"database_bytes": 4 * 10**9})
    assert await keyspace.read_hashes(EtcdClient(etcd.tools()), planned, ["kube-etcd-0"])


async def test_alarm_corrupt_needs_the_hashes_whatever_the_probe():
    etcd = with_probe(LIVEZ, 4 * 10**9)
    client = EtcdClient(etcd.tools())
    await client.status(TARGET, "kube-etcd-0")
    with pytest.raises(HashWithheld, match="livenessProbe of kube-etcd-0 allows only 25 s"):
        await keyspace.read_hashes(client, TARGET, ["kube-etcd-0"])
    etcd.members[0].errors = ["memberID:11 alarm:CORRUPT "]
    assert await keyspace.read_hashes(client, TARGET, ["kube-etcd-0"])

"""A hash reads the whole database: only a small database is hashed, and the members take turns."""

import asyncio
from functools import partial

import pytest

from replace_etcd.etcd import keyspace
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.health import read_health
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.models.errors import HashWithheld, NotYet, PreconditionFailed
from replace_etcd.replacement.preflight.recheck import Moment, recheck_before_change
from tests.support.doubles.recheck import TARGET, still
from tests.support.etcd.scripted_etcd import NAMES, ScriptedEtcd


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch):
    monkeypatch.setattr(keyspace, "HASH_PAUSE_SECONDS", 0.0)
    monkeypatch.setattr(keyspace, "CONFIRM_SECONDS", 0.0)


def hashed(etcd):
    return [asked.split()[0] for asked in etcd.asked if asked.endswith("hashkv")]


class WatchedEtcd(ScriptedEtcd):
    """Three members whose hashes last until `may_end` is set."""

    def __init__(self):
        super().__init__()
        self.members[1].answers = True
        self.has_begun, self.may_end = asyncio.Event(), asyncio.Event()
        self.running = self.most_at_once = 0

    async def execute(self, *arguments, **limits):
        self.running += 1
        self.most_at_once = max(self.most_at_once, self.running)
        self.has_begun.set()
        await asyncio.sleep(0)
        await self.may_end.wait()
        answer = await super().execute(*arguments, **limits)
        self.running -= 1
        return answer


async def test_no_hash_begins_while_an_abandoned_hash_runs():
    etcd = WatchedEtcd()
    tools = etcd.tools()
    tools.note_database(TARGET.user_cluster, 2**20)
    abandoned = asyncio.create_task(keyspace.compare_hashes_once(EtcdClient(tools), TARGET, NAMES))
    await etcd.has_begun.wait()
    abandoned.cancel()
    await asyncio.wait([abandoned])
    later = [
        asyncio.create_task(keyspace.compare_hashes_once(EtcdClient(tools), TARGET, NAMES)) for _ in range(2)
    ]
    etcd.may_end.set()
    await asyncio.gather(*later)
    assert (etcd.most_at_once, len(hashed(etcd)), tools.hashing) == (1, 7, {})


async def test_slow_hashes_are_not_repeated_twenty_times(monkeypatch):
    monkeypatch.setattr(keyspace, "HASH_SECONDS", 0.0)
    etcd = ScriptedEtcd()
    etcd.members[2].hashes = False
    large = TARGET.model_copy(update={"database_bytes": 4 * 10**9})
    with pytest.raises(NotYet, match="could not be compared"):
        await keyspace.compare_hashes_once(EtcdClient(etcd.tools()), large, ["kube-etcd-0", "kube-etcd-2"])
    assert hashed(etcd).count("kube-etcd-0") == 1


SURVIVORS = [survivor.pod for survivor in TARGET.survivors]


def of_size(size):
    etcd = still()
    etcd.members[2].database_bytes = size
    return etcd


@pytest.mark.parametrize(("size", "is_hashed"), [(100 * 10**6, True), (100 * 10**6 + 1, False)])
async def test_members_are_hashed_only_if_every_hash_takes_at_most_two_seconds(size, is_hashed):
    etcd = of_size(size)
    health = await read_health(EtcdClient(etcd.tools()), TARGET, SURVIVORS, listed_by=SURVIVORS)
    assert (hashed(etcd), health.unanswered) == (SURVIVORS if is_hashed else [], [])
    assert health.comparison.startswith("equal hashkv" if is_hashed else "equal in a sample of the 95.4 MiB")


@pytest.mark.parametrize(("size", "said"), [(10**6, "hashkv differs"), (4 * 10**9, "the key '/key' differs")])
async def test_every_recheck_compares_again(size, said):
    etcd = of_size(size)
    tools = etcd.tools()
    recheck = partial(recheck_before_change, tools, Survivors(tools), TARGET, moment=Moment.REMOVAL)
    assert await recheck() == []
    vars(etcd.members[2]).update(hash=1, value="b3RoZXI=")
    with pytest.raises(PreconditionFailed, match=said):
        await recheck()


async def test_database_that_has_shrunk_is_hashed_again():
    planned = TARGET.model_copy(update={"database_bytes": 4 * 10**9})
    assert await keyspace.compare_hashes_once(EtcdClient(of_size(10**6).tools()), planned, SURVIVORS)


async def test_client_itself_withholds_a_long_hash_except_during_the_alarm_corrupt():
    etcd = of_size(4 * 10**9)
    of_unknown_size = TARGET.model_copy(update={"database_bytes": 0})
    ask = partial(EtcdClient(etcd.tools()).run, of_unknown_size, "kube-etcd-2", keyspace.NEWEST_HASH)
    for errors in ([], ["memberID:11 alarm:NOSPACE "]):
        etcd.members[2].errors = errors
        with pytest.raises(HashWithheld, match="would block the clients of kube-etcd-2"):
            await ask()
    etcd.members[2].errors = ["memberID:11 alarm:CORRUPT "]
    await ask()
    assert hashed(etcd) == ["kube-etcd-2"]

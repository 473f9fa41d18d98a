"""What the complete comparison of a large database finds on real etcd, with and without a shell in the image."""

import asyncio
import itertools
import os
import subprocess

import pytest

from lab.binaries import etcd_assets
from replace_etcd.etcd import ranges
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.health import read_statuses
from replace_etcd.etcd.keyspace import compare_data, compare_in_full
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.models import large_database
from replace_etcd.models.errors import OutcomeUnknown
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.settings import Settings
from tests.lab.power_cut.cluster import cluster_of, put
from tests.lab.power_cut.pods import PLACE, PODS, Pods
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(600)
KEYS = [
    *(b"\x00\xff\"'\\ %c" % number for number in range(20)),
    *(b"-text/%03d" % number for number in range(300)),
    *(b"long" * 600 + b"%d" % number for number in range(10)),
    *(b"\xff\xff%c" % number for number in range(250, 256)),
]


class WholeCommands(Pods):
    """Also runs the shell around `etcdctl`, and sends the input. `before_range` is awaited before each range."""

    has_shell = True
    received = ""

    async def before_range(self):
        pass

    async def execute(self, _namespace, pod, _container, command, *, seconds):
        if command[0] == "sh" and not self.has_shell:
            raise OutcomeUnknown("executable file not found")
        is_range = "--consistency=s" in command or "txn" in command
        if is_range:
            await self.before_range()
        self.commands.append(command)
        start = command.index("etcdctl") + 1
        words = itertools.dropwhile(lambda word: word.startswith("--"), command[start:])
        options = [f"--endpoints={self.cluster.clients[PODS.index(pod)]}", "--command-timeout=60s"]
        process = await asyncio.create_subprocess_exec(
            *(*command[:start], *options, *words),
            env={"PATH": f"{self.cluster.release}:{os.defpath}"},
            **dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE),
        )
        finished = asyncio.ensure_future(process.communicate(command.stdin))
        try:
            output, errors = await asyncio.shield(finished)
        finally:
            await finished
        self.received += output.decode() if is_range else ""
        return CommandResult(output.decode(), errors.decode(), process.returncode)

    async def compare(self, seconds=300):
        client = EtcdClient(Toolbox(self, Settings(), None, None))
        statuses = (await read_statuses(client, PLACE, PODS)).statuses
        compared = await compare_in_full(client, PLACE, statuses, seconds=seconds)
        assert not any("hashkv" in command for command in self.commands)
        assert "secret" not in repr(compared)
        return compared

    async def has_logged_hashes(self):
        return all(["storing new hash" in await self.read_log("", pod, "") for pod in PODS])


def release(series, tier):
    return pytest.param(series, marks=[pytest.mark.tier(tier), pytest.mark.needs(f"etcd-{series}")])


@pytest.fixture(params=[release("3.6", "ci"), *(release(series, "all") for series in ("3.4", "3.5", "3.7"))])
async def pods(request, tmp_path, monkeypatch):
    monkeypatch.setattr(large_database, "LONGEST_HASH_SECONDS", 0)
    folder = [folder for folder in etcd_assets() if folder.name.startswith(f"{request.param}.")][-1]
    async with cluster_of(folder, len(PODS), tmp_path) as cluster:
        cluster.snapshot_count = 100_000
        cluster.options += ["--election-timeout=2000", "--max-txn-ops=1000"]
        await cluster.start()
        puts = [put(key, f'secret {number:03} "]{{') for number, key in enumerate(KEYS)]
        await cluster.ask("kv/txn", {"success": [{"request_put": one} for one in puts]}, seconds=30)
        for number in range(10):
            await cluster.put("/recent", f"secret {number}")
        yield WholeCommands(cluster, False)


async def test_wrong_value_that_the_sample_misses_is_found(pods):
    await pods.cluster.save_snapshot(pods.cluster.snapshot("new"))
    intact = pods.cluster.snapshot("new").read_bytes()
    await pods.restore(intact.replace(b"secret 220", b"SECRET 220"))
    client = EtcdClient(Toolbox(pods, Settings(), None, None))
    sample = await compare_data(client, PLACE, (await read_statuses(client, PLACE, PODS)).statuses)
    assert (sample.difference, sample.is_complete) == (None, False)
    for pods.has_shell in (True, False):
        assert await pods.odd_measure() == "the key '-text/200'"

    await pods.restore(intact.replace(b"secret %d" % (len(KEYS) - 1), b"SECRET %d" % (len(KEYS) - 1)))
    assert (await pods.odd_measure()).startswith("the key '\ufffd")


async def test_equal_members_are_complete_despite_writes_and_compactions(pods, monkeypatch):
    monkeypatch.setattr(ranges, "MOST_COUNTED", 200)
    numbers = itertools.count()

    async def disturb():
        if next(numbers) % 10 == 4:
            await pods.cluster.put("/recent", "secret")
            await pods.cluster.compact()

    pods.before_range = disturb
    for pods.has_shell in (True, False):
        compared = await pods.compare()
        assert (compared.difference, compared.is_complete) == (None, True)
        assert compared.agreement == f"equal in every key ({len(KEYS) + 1})"
        assert ('"value"' in pods.received) is not pods.has_shell


async def test_comparison_that_ends_early_is_incomplete_and_says_why(pods, monkeypatch):
    monkeypatch.setattr(ranges, "PAUSE_SECONDS", 0)
    late = await pods.compare(seconds=0)
    assert (late.is_complete, late.is_out_of_time) == (False, True)
    assert late.why_incomplete == "only 0 keys were compared in 0 s"

    async def fail():
        raise OutcomeUnknown("the connection broke")

    pods.before_range = fail
    failed = await pods.compare()
    assert (failed.is_complete, failed.is_out_of_time) == (False, False)
    assert failed.why_incomplete == "only 0 keys were compared: the connection broke"


@pytest.mark.parametrize("pods", [release("3.6", "ci"), release("3.5", "all")], indirect=True)
async def test_logged_hash_proves_equality_only_if_it_is_computed_during_the_comparison(pods, monkeypatch):
    monkeypatch.setattr(ranges, "SECONDS_BETWEEN_LOGS", 0)
    compacted = asyncio.Lock()

    async def compact_once():
        async with compacted:
            if not await pods.has_logged_hashes():
                await pods.cluster.compact()
                await until(pods.has_logged_hashes)

    pods.before_range = compact_once
    compared = await pods.compare()
    assert compared.is_complete
    assert compared.agreement.startswith("equal in the hash logged at the compaction")
    assert (await pods.compare()).agreement.startswith("equal in every key")

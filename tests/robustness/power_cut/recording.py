"""Writes to a real cluster, keeps its directories at two moments, and cuts its power. Ten seeds share it."""

import asyncio
import base64
import json
import os
import random
import signal
import subprocess
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp

from tests.support.faults.ports import reserve
from tests.support.waiting import until

ZEROS = bytes(2**18)
SEGMENT_MEGABYTES = 65
FAST = ("--heartbeat-interval=30", "--election-timeout=300", "--unsafe-no-fsync", "--log-level=fatal")


@dataclass
class History:
    """The writes of one client, in their order. Each has a unique marker in its value."""

    name: str
    writes: list = field(default_factory=list)
    """For each write: its marker, and the keys that it sets, or deletes (None)."""
    acknowledged: int = 0
    """The last write may have been in flight. Write number n has revision n + 1."""

    def states(self):
        """Yield the keys after no write, after one write, and so on."""
        state = {}
        yield {}
        for _, changes in self.writes:
            state = {key: value for key, value in (state | changes).items() if value is not None}
            yield state


@dataclass
class Recording:
    """`early`, `late` and `final` have a directory for each member of `main`; `other` has those of `own`."""

    release: Path
    size: int
    directory: Path
    main: History = field(default_factory=lambda: History("main"))
    own: History = field(default_factory=lambda: History("own"))

    def image(self, moment, member):
        return self.directory / moment / f"etcd-{member}"


def copy_directory(source, target):
    """Copy a data directory. The zeros at the end of a log take no room."""
    for file in (each for each in source.rglob("*") if each.is_file() and each.suffix != ".tmp"):
        copy = target / file.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(used_part(file))
        os.truncate(copy, file.stat().st_size)


def used_part(file):
    """Return the content of a file without the zeros at its end."""
    with file.open("rb") as opened:
        end = file.stat().st_size
        while end > len(ZEROS) and os.pread(opened.fileno(), len(ZEROS), end - len(ZEROS)) == ZEROS:
            end -= len(ZEROS)
        return opened.read(end).rstrip(b"\0")


class Cluster:
    """etcd processes on loopback."""

    def __init__(self, release, size, session, *options):
        self._release, self._session, self._options = release, session, options
        self._peers = [f"http://127.0.0.1:{free_port()}" for _ in range(size)]
        self._processes, self._url = [], ""

    @asynccontextmanager
    async def running(self, directories, *options):
        """Run a member on each directory, by its number, and kill all at the end."""
        listed = ",".join(f"etcd-{number}={url}" for number, url in enumerate(self._peers))
        try:
            for number, directory in directories.items():
                self._url, peer = f"http://127.0.0.1:{free_port()}", self._peers[number]
                urls = [f"--{name}-urls={self._url}" for name in ("listen-client", "advertise-client")]
                urls += [f"--{name}-urls={peer}" for name in ("listen-peer", "initial-advertise-peer")]
                own = [f"--name=etcd-{number}", f"--data-dir={directory}", f"--initial-cluster={listed}"]
                command = [self._release / "etcd", *own, *urls, *FAST, *self._options, *options]
                self._processes.append(
                    await asyncio.create_subprocess_exec(*command, stderr=subprocess.DEVNULL)
                )
            await until(self._serves)
            yield self
        finally:
            self.signal(signal.SIGKILL)
            await asyncio.gather(*(each.wait() for each in self._processes))
            self._processes = []

    def signal(self, number):
        for process in self._processes:
            with suppress(ProcessLookupError):
                process.send_signal(number)

    async def ask(self, path, body):
        async with self._session.post(f"{self._url}/v3/kv/{path}", json=body) as answer:
            answer.raise_for_status()
            return json.loads(await answer.read())

    async def keys(self):
        found = await self.ask("range", {"key": encoded("\0"), "range_end": encoded("\0")})
        return {decoded(each["key"]): decoded(each["value"]) for each in found.get("kvs", [])}

    async def _serves(self):
        assert all(each.returncode is None for each in self._processes), "etcd has exited"
        with suppress(aiohttp.ClientError):
            return bool(await self.ask("range", {"key": encoded("none")}))
        return False

    async def settle(self):
        """Wait until a leader serves, and has applied what was sent."""
        await until(self._serves)


def free_port():
    with reserve() as held:
        return held.getsockname()[1]


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def decoded(text):
    return base64.b64decode(text).decode(errors="replace")


async def write(cluster, history, chance, count):
    """Put new keys, overwrite and delete others, and compact now and then."""
    for _ in range(count):
        number = len(history.writes) + 1
        marker = f"<{history.name} {number}>"
        key = f"/{chance.choice('abc')}/{chance.randrange(60) if chance.random() < 0.4 else marker[1:-1]}"
        changes = {key: marker + "x" * chance.choice([0, 30, 30, 300, 9000])}
        put = {"key": encoded(key), "value": encoded(changes[key])}
        request = "put", put
        if chance.random() < 0.3 and (deleted := f"/a/{chance.randrange(60)}") != key:
            changes[deleted] = None
            request = (
                "txn",
                {"success": [{"request_put": put}, {"request_delete_range": {"key": encoded(deleted)}}]},
            )
        history.writes.append((marker, changes))
        await _once(cluster, request, revision=number + 1)
        history.acknowledged = number
        if chance.random() < 0.005:
            with suppress(aiohttp.ClientResponseError):  # an election; no write depends on a compaction
                await cluster.ask("compaction", {"revision": number})


async def _once(cluster, request, *, revision):
    """After an election, repeat a write only while it has not been applied."""
    path, body = request
    key = body["key"] if path == "put" else body["success"][0]["request_put"]["key"]
    try:
        await cluster.ask(path, body)
    except aiohttp.ClientResponseError:
        compare = [{"key": key, "target": "MOD", "result": "LESS", "mod_revision": revision}]
        await cluster.settle()
        await cluster.ask(
            "txn", {"compare": compare, "success": body.get("success", [{"request_put": body}])}
        )


async def _fill_a_segment(cluster):
    """A transaction whose condition fails is in the log, but not in the database."""
    put = {"request_put": {"key": encoded("never"), "value": encoded("y" * 10**6)}}
    failing = [{"key": encoded("never"), "target": "VERSION", "result": "EQUAL", "version": 7}]
    for _ in range(SEGMENT_MEGABYTES):
        with suppress(aiohttp.ClientResponseError):  # an election
            await cluster.ask("txn", {"compare": failing, "success": [put]})


async def _keep(cluster, recording, moment):
    cluster.signal(signal.SIGSTOP)
    await asyncio.gather(*(until(lambda each=each: _is_stopped(each)) for each in cluster._processes))
    for member in range(recording.size):
        copy_directory(recording.image("final", member), recording.image(moment, member))
    cluster.signal(signal.SIGCONT)
    await cluster.settle()


async def _is_stopped(process):
    threads = Path(f"/proc/{process.pid}/task").glob("*/stat")  # noqa: ASYNC240 - /proc does not block
    return all(each.read_text().rpartition(")")[2].split()[0] == "T" for each in threads)


async def record(seed, releases, directory, session):
    """Return the recording of a seed."""
    chance = random.Random(f"recording {seed}")
    recording = Recording(releases[seed % len(releases)], (3, 1, 5, 3)[seed % 4], directory)
    snapshots = f"--snapshot-count={chance.choice([25, 10000])}"
    cluster = Cluster(recording.release, recording.size, session, snapshots, "--backend-batch-limit=7")
    members = range(recording.size)
    async with cluster.running({each: recording.image("final", each) for each in members}):
        await write(cluster, recording.main, chance, chance.randrange(20, 80))
        await _keep(cluster, recording, "early")
        if chance.random() < 0.3:
            await _fill_a_segment(cluster)
        await write(cluster, recording.main, chance, chance.randrange(20, 150))
        await _keep(cluster, recording, "late")
        wanted = recording.main.acknowledged + chance.randrange(5, 40)
        writer = asyncio.create_task(write(cluster, recording.main, chance, 10_000))
        while recording.main.acknowledged < wanted and not writer.done():  # noqa: ASYNC110 - the cut has no event
            await asyncio.sleep(0)
        cluster.signal(signal.SIGKILL)
        writer.cancel()
        with suppress(asyncio.CancelledError, aiohttp.ClientError):
            await writer
    await _record_own_history(cluster, recording, chance)
    return recording


async def _record_own_history(cluster, recording, chance):
    """Either all members start anew under the same IDs, or the first goes on alone from its early data."""
    is_forced, own = chance.random() < 0.4, recording.own
    members = [0] if is_forced else range(recording.size)
    if is_forced:
        copy_directory(recording.image("early", 0), recording.image("other", 0))
    directories = {each: recording.image("other", each) for each in members}
    async with cluster.running(directories, *["--force-new-cluster"] * is_forced):
        revision = int((await cluster.ask("range", {"key": encoded("none")}))["header"]["revision"])
        own.writes = recording.main.writes[: revision - 1]
        await write(cluster, own, chance, chance.choice([10, 300]))

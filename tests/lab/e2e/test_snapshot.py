"""The snapshot on real etcd: a good one is restored, and every bad one stops the run before anything is removed.

One lab, whose kube-etcd-1 has failed and whose utility Pod is there, serves all tests. The faults are real: a node
agent that dies, a byte that is changed in the Pod, a file system without room.
"""

import asyncio
import hashlib
import json
import subprocess
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from temporalio.testing import ActivityEnvironment

from activities.replacement.preflight import PreflightActivities
from activities.replacement.snapshot import ATTEMPTS, SnapshotActivities
from activities.replacement.utility_pod import UtilityPodActivities
from lab.binaries import etcd_folder
from lab.client import LabClient
from lab.options import LabOptions
from replace_etcd.etcd.snapshot import transfer
from replace_etcd.etcd.snapshot.in_pod import LIMITED
from replace_etcd.kubernetes.client.admin_cluster import KubernetesCluster, connect
from replace_etcd.kubernetes.cluster import CONFIG_MAP, CommandResult
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER
from replace_etcd.models.errors import (
    LockLost,
    OutcomeUnknown,
    PreconditionFailed,
    SnapshotDamaged,
    SnapshotRefused,
)
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import SnapshotInput, SnapshotTaken, StepInput
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.settings import Settings
from replace_etcd.stored import record_from
from tests.support.activity_harness import IDENTITY, ActivityHarness
from tests.support.backends.kept_lab import KEEPER
from tests.support.product import NAMESPACE
from tests.support.scripted.script import TARGET

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("namespaces"),
    pytest.mark.timeout(600),
]
FAILED, NODE, POD = "kube-etcd-1", "node-2", "etcd-utility-1"
DATABASE = 32 * 2**20
Streamed = Callable[..., Awaitable[CommandResult]]


@dataclass
class PreparedSnapshot:
    """A lab with a failed member, a claimed record and a utility Pod."""

    lab: LabClient
    cluster: KubernetesCluster
    harness: ActivityHarness
    utility_uid: str

    async def take(
        self,
        directory: Path | None,
        *,
        attempt: int = 1,
        environment: ActivityEnvironment | None = None,
        **input: Any,
    ) -> SnapshotTaken:
        """One attempt of the step, on a worker that keeps snapshots in this directory."""
        environment = environment or ActivityEnvironment()
        environment.info = replace(environment.info, attempt=attempt, scheduled_time=datetime.now(UTC))
        tools = replace(self.harness.tools, settings=Settings(snapshot_dir=directory))
        given = self.harness.input(SnapshotInput, **({"utility_uid": self.utility_uid} | input))
        taken: SnapshotTaken = await environment.run(SnapshotActivities(tools).take_snapshot, given)
        return taken

    async def shell(self, script: str) -> str:
        """Run a script in the utility Pod."""
        command = ["/bin/sh", "-c", script]
        answer = await self.cluster.execute(NAMESPACE, POD, CONTAINER, command, seconds=60)
        assert answer.exit_code == 0, answer
        return answer.stdout

    async def put(self, key: str, value: str) -> None:
        """Write a key by a survivor."""
        folder = "/etcd.local.config/certificates"
        script = (
            f"etcdctl --endpoints=https://127.0.0.1:2379 --cacert={folder}/etcdCA.crt --cert={folder}/etcd.crt"
            f" --key={folder}/etcd.key put {key} {value}"
        )
        command = ["/bin/sh", "-c", script]
        answer = await self.cluster.execute(NAMESPACE, "kube-etcd-0", "kube-etcd", command, seconds=60)
        assert answer.exit_code == 0, answer


@asynccontextmanager
async def prepared_snapshot(options: LabOptions) -> AsyncIterator[PreparedSnapshot]:
    """Everything that comes before the snapshot, by the steps themselves."""
    async with KEEPER.lab(options) as lab:
        cluster = await connect(str(lab.kubeconfig), None)
        try:
            await lab.destroy(FAILED, "corrupt-wal")
            harness = ActivityHarness(cluster, TARGET)
            harness.tools = Toolbox(cluster, Settings(), IDENTITY, harness.runs)
            preflight_result = await ActivityEnvironment().run(
                PreflightActivities(harness.tools).preflight, ReplacementRequest(user_cluster=NAMESPACE)
            )
            assert preflight_result.plan.target is not None, preflight_result.plan.refusals
            harness.target = preflight_result.plan.target
            await harness.claim()
            ready = await harness.run(
                UtilityPodActivities(harness.tools).create_utility_pod, harness.input(StepInput)
            )
            yield PreparedSnapshot(lab, cluster, harness, ready.uid)
        finally:
            await cluster.close()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def prepared() -> AsyncIterator[PreparedSnapshot]:
    async with prepared_snapshot(LabOptions(database_size=DATABASE)) as made:
        yield made


def is_the_transfer(where: Sequence[Any]) -> bool:
    """Every command goes through `stream`; only one of them reads the file."""
    return transfer.SEND in where[3]


def in_the_middle(
    prepared: PreparedSnapshot, monkeypatch: pytest.MonkeyPatch, event: Callable[[], Awaitable[None]]
) -> None:
    """Run an action once a part of the file has been transferred."""
    stream: Streamed = prepared.cluster.stream

    async def meddled(*where: Any, **limits: Any) -> CommandResult:
        *place, sink = where
        happened = not is_the_transfer(place)

        async def take(chunk: bytes) -> None:
            nonlocal happened
            await sink(chunk)
            if not happened:
                happened = True
                await event()

        return await stream(*place, take, **limits)

    monkeypatch.setattr(prepared.cluster, "stream", meddled)


def before_the_stream(
    prepared: PreparedSnapshot, monkeypatch: pytest.MonkeyPatch, event: Callable[[], Awaitable[object]]
) -> None:
    """Let the transfer wait for the inspection of the file, and run an action between the two."""
    stream: Streamed = prepared.cluster.stream
    examine, inspected = SnapshotActivities._examine, asyncio.Event()

    async def inspect(*arguments):
        found = await examine(*arguments)
        inspected.set()
        return found

    async def meddled(*where: Any, **limits: Any) -> CommandResult:
        if is_the_transfer(where):
            await inspected.wait()
            await event()
        return await stream(*where, **limits)

    monkeypatch.setattr(SnapshotActivities, "_examine", inspect)
    monkeypatch.setattr(prepared.cluster, "stream", meddled)


def files(directory: Path) -> list[str]:
    return [path.name for path in directory.rglob("*") if path.is_file()]


def content_of(snapshot: Snapshot | None) -> bytes:
    assert snapshot is not None
    content = Path(snapshot.path).read_bytes()
    assert (snapshot.size, snapshot.sha256) == (len(content), hashlib.sha256(content).hexdigest())
    return content


def restored(snapshot: Snapshot, etcd: Path, directory: Path) -> bytes:
    """Let etcd's own tool check and restore it; returns the restored database."""
    target = directory / "restored"
    subprocess.run(
        [etcd / "etcdutl", "snapshot", "restore", snapshot.path, "--data-dir", target],
        check=True,
        timeout=120,
        capture_output=True,
    )
    return (target / "member" / "snap" / "db").read_bytes()


async def kept_and_restored(prepared: PreparedSnapshot, directory: Path, etcd: Path) -> Snapshot:
    """Assert that the snapshot is kept and can be restored."""
    await prepared.put("the-key", "the-value-that-must-come-back")
    taken = await prepared.take(directory)
    snapshot = taken.snapshot
    assert snapshot is not None
    path, content = Path(snapshot.path), content_of(snapshot)
    assert snapshot.revision > 1
    assert snapshot.total_keys > 0
    assert sorted(files(directory)) == [path.name, path.with_suffix(".json").name]
    assert path.parent == directory / NAMESPACE
    beside = json.loads(path.with_suffix(".json").read_text())
    assert beside["sha256_appended_by_etcd"] == content[-32:].hex()
    assert beside["user_cluster"] == NAMESPACE
    assert beside["taken_of"] in ("kube-etcd-0", "kube-etcd-2")
    assert b"the-value-that-must-come-back" in await asyncio.to_thread(restored, snapshot, etcd, directory)
    return snapshot


@pytest.mark.tier("ci")
@pytest.mark.kept_lab
async def test_a_good_snapshot_is_kept_whole_and_can_be_restored(
    prepared: PreparedSnapshot, tmp_path: Path
) -> None:
    snapshot = await kept_and_restored(prepared, tmp_path, etcd_folder())
    assert snapshot.size > DATABASE


@pytest.mark.tier("all")
class TestOnOneLab:
    async def test_snapshot_is_never_held_in_memory_as_a_whole(
        self, prepared: PreparedSnapshot, tmp_path: Path
    ) -> None:
        tracemalloc.start()
        try:
            taken = await prepared.take(tmp_path)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert taken.snapshot is not None
        assert taken.snapshot.size > DATABASE
        assert peak < DATABASE // 4

    async def test_snapshot_is_reported_as_skipped_without_a_directory(
        self, prepared: PreparedSnapshot
    ) -> None:
        taken = await prepared.take(None)
        assert taken.snapshot is None
        assert taken.note.startswith("skipped: REPLACE_ETCD_SNAPSHOT_DIR is not set")

    async def test_required_snapshot_is_refused_without_a_directory(self, prepared: PreparedSnapshot) -> None:
        with pytest.raises(SnapshotRefused, match="REPLACE_ETCD_SNAPSHOT_DIR is not set"):
            await prepared.take(None, required=True)

    async def test_connection_that_stays_broken_leaves_no_file_and_the_next_attempt_starts_over(
        self, prepared: PreparedSnapshot, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        with monkeypatch.context() as meddled:
            meddled.setattr(transfer, "PAUSES", (0.0,))
            in_the_middle(prepared, meddled, lambda: prepared.lab.set_agent(NODE, running=False))
            with pytest.raises(OutcomeUnknown):
                await prepared.take(tmp_path)
        assert files(tmp_path) == []
        await prepared.lab.set_agent(NODE, running=True)
        taken = await prepared.take(tmp_path, attempt=2)
        assert content_of(taken.snapshot)

    async def test_truncated_snapshot_is_not_kept(
        self, prepared: PreparedSnapshot, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """As some kubelets lose the end of a long output, with a Status that says Success."""
        before_the_stream(prepared, monkeypatch, lambda: prepared.shell("truncate -s -4096 /snapshot/*.db"))
        with pytest.raises(SnapshotDamaged, match="incomplete"):
            await prepared.take(tmp_path)
        assert files(tmp_path) == []

    @pytest.mark.parametrize(("attempt", "error"), [(1, SnapshotDamaged), (ATTEMPTS, SnapshotRefused)])
    async def test_checksum_mismatch_is_retried_and_finally_fails(
        self,
        prepared: PreparedSnapshot,
        tmp_path: Path,
        monkeypatch: pytest.MonkeyPatch,
        attempt: int,
        error: type[Exception],
    ) -> None:
        script = "printf X | dd of=$(echo /snapshot/*.db) bs=1 seek=40000 conv=notrunc"
        before_the_stream(prepared, monkeypatch, lambda: prepared.shell(script))
        with pytest.raises(error, match="does not match the checksum"):
            await prepared.take(tmp_path, attempt=attempt)
        assert files(tmp_path) == []

    async def test_too_little_room_in_the_pod_is_refused_with_numbers(
        self, prepared: PreparedSnapshot, tmp_path: Path
    ) -> None:
        await prepared.shell("mount -t tmpfs -o size=1m small /snapshot")
        try:
            with pytest.raises(
                SnapshotRefused, match=r"/snapshot .*1\.0 MiB free, .* needs \d+\.\d MiB; free some"
            ):
                await prepared.take(tmp_path)
        finally:
            await prepared.shell("umount /snapshot")
        assert files(tmp_path) == []

    async def test_a_directory_that_is_gone_is_refused_before_anything_is_saved(
        self, prepared: PreparedSnapshot, tmp_path: Path
    ) -> None:
        with pytest.raises(SnapshotRefused, match="is not a directory"):
            await prepared.take(tmp_path / "gone")
        assert (await prepared.shell("ls /snapshot")).split() == []

    async def test_a_disk_that_fills_up_meanwhile_is_refused_too(
        self, prepared: PreparedSnapshot, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """The worker's directory disappears: a disk error that a retry would not fix."""

        async def vanish() -> None:
            (tmp_path / NAMESPACE).rename(tmp_path / "elsewhere")

        in_the_middle(prepared, monkeypatch, vanish)
        with pytest.raises(SnapshotRefused, match="cannot be written"):
            await prepared.take(tmp_path)

    async def test_a_command_of_an_earlier_attempt_is_ended_and_its_files_are_removed(
        self, prepared: PreparedSnapshot, tmp_path: Path
    ) -> None:
        """The earlier command outlives its connection; an unrelated process that reuses its pid is left alone."""
        earlier = ["/bin/sh", "-c", LIMITED, "sh", "/snapshot/earlier.pid", "600"]
        earlier += ["sh", "-c", "touch $1; sleep 600", "sh", "/snapshot/earlier.db.part"]
        stranger = ["/bin/sh", "-c", "echo $$ >/snapshot/stranger.pid; exec sleep 601"]
        running = [
            asyncio.create_task(prepared.cluster.execute(NAMESPACE, POD, CONTAINER, command, seconds=120))
            for command in (earlier, stranger)
        ]
        await prepared.shell(
            "until [ -e /snapshot/earlier.db.part ] && [ -s /snapshot/stranger.pid ]; do sleep 0.1; done"
        )
        pid = (await prepared.shell("cat /snapshot/stranger.pid")).strip()

        taken = await prepared.take(tmp_path, attempt=2)
        assert taken.snapshot is not None
        assert (await running[0]).exit_code != 0
        left = (await prepared.shell("ls /snapshot")).split()
        assert not any(name.startswith(("earlier", "stranger")) for name in left), left
        await prepared.shell(f"kill -0 {pid} && kill {pid}")
        assert (await running[1]).exit_code != 0

    async def test_stale_attempt_keeps_no_file(
        self, prepared: PreparedSnapshot, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        async def another_takes_the_record() -> None:
            config_map = await prepared.cluster.get(CONFIG_MAP, "kube-etcd-replacement", NAMESPACE)
            assert config_map is not None
            record = record_from(config_map["data"])
            taken = record.model_copy(update={"attempt": "another", "until": datetime.now(UTC)})
            await prepared.cluster.replace(CONFIG_MAP, config_map | {"data": taken.to_data()})

        in_the_middle(prepared, monkeypatch, another_takes_the_record)
        with pytest.raises(LockLost):
            await prepared.take(tmp_path)
        assert files(tmp_path) == []

    async def test_cancelled_snapshot_leaves_no_file(
        self, prepared: PreparedSnapshot, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        environment = ActivityEnvironment()

        async def stop() -> None:
            environment.cancel()
            await asyncio.Event().wait()

        in_the_middle(prepared, monkeypatch, stop)
        with pytest.raises(asyncio.CancelledError):
            await prepared.take(tmp_path, environment=environment)
        assert files(tmp_path) == []

    async def test_other_pod_with_the_utility_pod_name_is_left_alone(
        self, prepared: PreparedSnapshot, tmp_path: Path
    ) -> None:
        with pytest.raises(PreconditionFailed, match="utility Pod"):
            await prepared.take(tmp_path, utility_uid="another")
        assert files(tmp_path) == []

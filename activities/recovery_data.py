"""The steps of a recovery on the members' data: examine it, restore the source beside it, and switch."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from activities import RecoveryActivities
from replace_etcd.cluster import POD
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.errors import (
    NoProgress,
    NotYet,
    PreconditionFailed,
    RecordGone,
    SnapshotDamaged,
    SnapshotRefused,
)
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.pods.utility_pod import CLIENT_DIRECTORY, SCRATCH
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Findings
from replace_etcd.models.recovery import THE_FILE, Action, Candidate, Reading, RecoveryRequest, RecoveryTarget
from replace_etcd.models.recovery_steps import (
    ExaminationInput,
    PodsInput,
    RecoveryInput,
    SourceConfirmed,
    SwitchedVolumes,
    SwitchInput,
    TargetUpdated,
)
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.unfinished_recovery import with_unfinished_replacement
from replace_etcd.recovery import choice, identity, in_place
from replace_etcd.recovery.answers import ask_running_members, read_stateful_set, with_quorum
from replace_etcd.recovery.findings import check_need
from replace_etcd.recovery.opened_copy import OpenedCopy, delete_copies
from replace_etcd.recovery.pod import SHELL, recovery_pod_name
from replace_etcd.recovery.pods import mount, with_few_attempts
from replace_etcd.recovery.source import Reader, chunks_of, file_of
from replace_etcd.recovery.volume import SILENCE_SECONDS, SOURCE, MemberVolume, directory_of, how_to_delete
from replace_etcd.runtime.gather import gather
from replace_etcd.snapshot.file import mebibytes
from replace_etcd.snapshot.on_worker import SnapshotOnWorker, folder_for, host, worker_side
from replace_etcd.step import FIRST, HOUR, report_progress, reporting, step


class RecoverySourceActivities(RecoveryActivities):
    """Steps that read the members' data. They start recovery Pods, and write nothing to a volume."""

    @step(
        "examine the data of each member",
        attempt=HOUR,
        total=2 * HOUR,
        interruptible=True,
        undo=("delete_recovery_pods",),
        only_reads=True,
    )
    async def examine_data(self, input: ExaminationInput) -> TargetUpdated:
        """Open every candidate, choose the source, and leave its snapshot in its recovery Pod.

        Idempotent: each attempt deletes the copies of earlier attempts, and begins again.
        """
        tools, target, findings = self._tools, input.target, Findings()
        async with with_few_attempts(), fenced(tools, input) as attempt, AsyncExitStack() as stack:
            mounts = gather(*(mount(tools, attempt, target, pod, before_stop=True) for pod in input.pods))
            volumes, statuses = await gather(mounts, ask_running_members(tools, target))
            target = target.with_members([volume.member for volume in volumes])
            reader = Reader(target, tools.settings, stack)
            await gather(*map(delete_copies, volumes))
            report_progress("opening a copy of each member's data")
            readable = [
                each for each in volumes if not each.member.is_exclusive or each.member.pod in statuses
            ]
            idle = [volume for volume in readable if volume.member.pod not in with_quorum(statuses)]
            read = [
                *await gather(*(reader.read_member(each, statuses.get(each.member.pod)) for each in idle))
            ]
            if newest := choice.choose(read):
                read = [*await gather(*(reader.compare_history(each, newest) for each in read))]
            if input.request.from_snapshot and volumes:
                file = await asyncio.to_thread(file_of, tools.settings, input.request.from_snapshot)
                read.append(await reader.read_file(volumes[0], *file))
            target = await self._with_choice(
                target, input.request, read, had_quorum=bool(with_quorum(statuses))
            )
            if target.source:
                target = await _with_source_saved(target, reader.copies[target.source.name], findings)
            await gather(*map(delete_copies, volumes))
        action = None
        if target.serving_revision:
            objects = await read_objects(tools, await read_stateful_set(tools, target))
            observed = await observe(tools, replace(objects, etcdctl=target.etcdctl))
            action = assess(await with_unfinished_replacement(tools, observed)).next
        check_need(findings, target, input.request, input.unsound, action)
        note = choice.describe(target.source) if target.source else "no source"
        return TargetUpdated(target=target, checks=findings.checks, note=note)

    @step(
        "look for the data that a recovery has kept",
        attempt=300,
        total=600,
        interruptible=True,
        undo=("delete_recovery_pods",),
        only_reads=True,
    )
    async def find_kept_data(self, input: PodsInput) -> TargetUpdated:
        """List the kept data on each volume. For `undo`, the target gets the token of the last recovery."""
        target, findings = input.target, Findings()
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            kept = await gather(*(volume.kept_data() for volume in volumes))
        target = target.with_members([volume.member for volume in volumes])
        last = max((token for each in kept for token in each), default="")
        lacking = [
            pod for pod, each in zip(input.pods, kept, strict=True) if not each.get(last, (False, 0))[0]
        ]
        size = mebibytes(sum(size for each in kept for _, size in each.values()))
        if not last:
            findings.refuse(
                "kept data", "no volume has data that a recovery has kept", "nothing is to be done"
            )
        elif target.action is Action.UNDO and lacking:
            evidence = f"{', '.join(lacking)} no longer have the data from before the recovery {last}"
            findings.refuse("kept data", evidence, "restore a snapshot with --from-snapshot instead")
        else:
            findings.ok("kept data", f"{size}; the last recovery is {last}")
        return TargetUpdated(
            target=target.model_copy(update={"token": last or target.token}),
            checks=findings.checks,
            note=size,
        )

    @step("check that the quorum is still lost", attempt=60, total=300, interruptible=True, only_reads=True)
    async def confirm_lost_quorum(self, input: RecoveryInput) -> StepResult:
        """Raise `PreconditionFailed` if members have a quorum by now, unless they are wiped as planned, or restored."""
        target = input.target
        statuses = await ask_running_members(self._tools, target)
        restored = identity.cluster_id(target)
        serving = with_quorum({pod: each for pod, each in statuses.items() if each.cluster_id != restored})
        planned = {each.name for each in target.candidates if each.reading is Reading.SERVING}
        newest = max((status.revision for status in serving.values()), default=0)
        if serving and (set(serving) - planned or target.source is None or newest >= target.source.revision):
            raise PreconditionFailed(
                f"{', '.join(serving)} have a quorum now, and a restore would lose their writes"
            )
        return StepResult(
            note="only the wiped members have a quorum" if serving else "no member follows a leader"
        )

    @step(
        "check that no volume has newer data",
        attempt=HOUR,
        total=2 * HOUR,
        interruptible=True,
        only_reads=True,
    )
    async def confirm_source(self, input: PodsInput) -> SourceConfirmed:
        """Now that every member is stopped, open again the data that has changed or could not be examined before."""
        target = input.target
        async with with_few_attempts(), fenced(self._tools, input) as attempt, AsyncExitStack() as stack:
            reader = Reader(target, self._tools.settings, stack)
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            logs = dict(zip(input.pods, await gather(*(each.fingerprint() for each in volumes)), strict=True))
            known = {each.name: each for each in target.candidates}
            changed = [
                each for each in volumes if logs[each.member.pod] != known[each.member.pod].fingerprint
            ]
            await gather(
                *(_must_not_be_newer(reader, target, known[each.member.pod], each) for each in changed)
            )
        return SourceConfirmed(
            fingerprints=logs, note=f"{len(changed)} of {len(volumes)} volumes had changed"
        )

    async def _with_choice(
        self, target: RecoveryTarget, request: RecoveryRequest, read: list[Candidate], *, had_quorum: bool
    ) -> RecoveryTarget:
        """A running cluster is asked last: a member of that cluster can never be ahead of a later answer."""
        serving = with_quorum(await ask_running_members(self._tools, target)) if had_quorum else {}
        found = {each.pod: _not_read(each.pod, target) for each in target.members} | {
            each.name: each for each in read
        }
        for pod, status in serving.items():
            found[pod] = Candidate(
                name=pod, reading=Reading.SERVING, revision=status.revision, cluster_id=status.cluster_id
            )
        if had_quorum and not serving:
            raise NotYet(
                "the members that followed a leader no longer do, so their data has to be opened, too"
            )
        wanted = THE_FILE if request.from_snapshot else request.source
        source = choice.choose(list(found.values()), wanted)
        candidates = [choice.with_verdict(each, source, is_wanted=bool(wanted)) for each in found.values()]
        update = {
            "candidates": candidates,
            "source": next((each for each in candidates if source and each.name == source.name), None),
            "serving_revision": max((status.revision for status in serving.values()), default=0),
        }
        return target.model_copy(update=update)


def _not_read(pod: str, target: RecoveryTarget) -> Candidate:
    member = target.member(pod)
    problem = "it has no pod on a node" if target.keeps_pods else f"it has no claim {member.volume}"
    if member.lost_node:
        problem = f"its node {member.lost_node.name} is lost"
    elif member.is_exclusive:
        problem = "its claim is ReadWriteOncePod, and is examined once the pod has stopped"
    return Candidate(name=pod, problem=problem)


async def _must_not_be_newer(
    reader: Reader, target: RecoveryTarget, before: Candidate, volume: MemberVolume
) -> None:
    if target.source is None:
        return
    await delete_copies(volume)
    now = await reader.read_member(volume)
    is_expected = target.source.reading is Reading.FILE and before.reading in (Reading.NONE, Reading.SERVING)
    if choice.is_newer(now, target.source, before) and not is_expected:
        raise PreconditionFailed(f"{now.name} has newer data than the plan knew, at revision {now.revision}")


async def _with_source_saved(target: RecoveryTarget, copy: OpenedCopy, findings: Findings) -> RecoveryTarget:
    """Repair on the copy what a restore would carry over, save the copy, and add what it shows to the target."""
    volume, update = copy.volume, dict[str, object]()
    if alarms := await copy.disarm_alarms():
        shrunk = "; the database is compacted and defragmented" if "NOSPACE" in alarms else ""
        findings.warn(
            "alarms", f"the source has the alarm {', '.join(sorted(alarms))}, which is disarmed{shrunk}"
        )
    has_authentication = await copy.has_authentication()
    if has_authentication and await copy.rejects_password():
        await copy.set_password()
        findings.warn(
            "authentication", "the source has another password for root; it gets the password of etcd's pods"
        )
    if has_authentication:  # a simple token names a Raft index, and etcd waits for that index
        evidence = (
            "authentication stays on, and a client that has logged in before hangs until it logs in again"
        )
        findings.warn("logins", evidence, "restart the clients that the recovery does not stop")
    has_secret = await volume.shell("test", 'ls "$1" 2>/dev/null || true', CLIENT_DIRECTORY)
    if not (has_authentication and has_secret):
        update |= {"client_secret": "", "client_password_key": ""}
    report_progress("saving a snapshot of the source")
    await copy.save(SOURCE)
    if target.source and (await volume.restore_tool())[1]:
        update["revision_bump"] = choice.revision_bump(target.candidates, target.source)
    update["source_pod"] = volume.member.pod
    return (await _with_peer_urls(target, copy)).model_copy(update=update)


async def _with_peer_urls(target: RecoveryTarget, copy: OpenedCopy) -> RecoveryTarget:
    """If a launcher hides the flags, the source's own URL is the pattern for all members."""
    if all(member.peer_url for member in target.members):
        return target
    url = await copy.peer_url()
    own = next((member.pod for member in target.members if f"//{member.pod}." in url), None)
    if own is None and len(target.members) > 1:
        raise PreconditionFailed("neither the pod template nor the source shows the members' peer URLs")
    urls = {each.pod: url.replace(f"//{own}.", f"//{each.pod}.") for each in target.members}
    return target.with_members(
        [each.model_copy(update={"peer_url": urls[each.pod]}) for each in target.members]
    )


class RecoveryDataActivities(RecoveryActivities):
    """Steps that write to the members' volumes."""

    @step("copy the snapshot of the source to the worker", attempt=HOUR, total=2 * HOUR, interruptible=True)
    async def keep_source_snapshot(self, input: RecoveryInput) -> TargetUpdated:
        """Store the snapshot outside the cluster. Idempotent: each attempt writes its own file."""
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            snapshot = await self._fetch(attempt, input.target)
        target = input.target.model_copy(update={"snapshot_path": snapshot.path})
        return TargetUpdated(
            target=target,
            snapshot=snapshot,
            note=f"{mebibytes(snapshot.size)} at {snapshot.host}:{snapshot.path}",
        )

    @step(
        lambda input: f"restore the snapshot beside the data of {', '.join(input.pods)}",
        attempt=HOUR,
        total=2 * HOUR,
        interruptible=True,
        undo=("discard_restored_data",),
    )
    async def restore_beside_old_data(self, input: PodsInput) -> TargetUpdated:
        """Restore each member of the new cluster into a directory of its own; no member uses that directory yet.

        Idempotent: the directory gets its final name only when it is complete.
        """
        target = input.target
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            unprepared = [volume for volume in volumes if not await volume.is_prepared()]
            report_progress("restoring the snapshot on each volume")
            if unprepared:
                await self._restore_all(attempt, target, volumes, unprepared)
        return TargetUpdated(
            target=target.with_members([each.member for each in volumes]), note=f"token {target.token}"
        )

    @step("look for volumes that are switched already", attempt=300, total=600)
    async def find_switched_volumes(self, input: PodsInput) -> SwitchedVolumes:
        """If there is none, set the record back to before the switch, so that every later run may roll back, too.

        The record stays if the source has lost its volume.
        """
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, input.target, pod) for pod in input.pods))
            pods = [each.member.pod for each in volumes if await each.has_begun_to_switch()]
            unprepared = [each.member.pod for each in volumes if not await each.is_prepared()]
            source = input.target.source.name if input.target.source else ""
            if not pods and not any(
                each.pod == source and each.needs_volume for each in input.target.members
            ):
                await attempt.write_down(phase=Phase.STOPPING, furthest=Phase.STOPPING)
        return SwitchedVolumes(pods=pods, unprepared=unprepared, note=", ".join(pods) or "there is none")

    @step("switch the data on every volume", attempt=300, total=600)
    async def switch_data(self, input: SwitchInput) -> LeftInPlace:
        """Move the present data aside, and the restored data (for `undo`, the old data) into its place.

        Idempotent: marker files on each volume show how far the exchange has come.
        """
        target = input.target
        aside, following = ("undone", "old") if target.action is Action.UNDO else ("old", "new")
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            await self._must_be_stopped(target)
            await gather(*(_must_be_as_checked(each, input.fingerprints) for each in volumes))
            # A volume that somebody has replaced since the restore has no old data to return to.
            new = [each for each in volumes if following == "old" and not await each.has_begun_to_switch()]
            await attempt.check_before_change()
            try:
                await gather(*(each.exchange(aside, following) for each in volumes if each not in new))
            except PreconditionFailed as error:
                raise NoProgress(str(error)) from error
        kept = f"the former data is {how_to_delete(target, aside)}"
        return LeftInPlace(left=[kept, *(f"the volume of {each.member.pod} has no old data" for each in new)])

    @step("delete the restored data, which was not used", attempt=300, gives_back=True, priority=FIRST)
    async def discard_restored_data(self, input: PodsInput) -> LeftInPlace:
        """Undo `restore_beside_old_data`. Idempotent. A volume that cannot be mounted must not block the rollback."""
        target, left = input.target, list[str]()
        async with fenced(self._tools, input) as attempt:

            async def discard(pod: str) -> None:
                try:
                    volume = await mount(self._tools, attempt, target, pod)
                except RecordGone:
                    raise
                except (NoProgress, PreconditionFailed) as error:
                    left.append(f"{directory_of(pod)} may be left on the volume of {pod}: {error}")
                    return
                await attempt.check_before_change()
                await volume.discard()

            # An exclusive claim can be mounted only while its member has no pod.
            exclusive = [pod for pod in input.pods if target.member(pod).is_exclusive]
            in_use = [
                pod for pod in exclusive if await self._tools.cluster.get(POD, pod, target.user_cluster)
            ]
            await gather(*(discard(pod) for pod in input.pods if pod not in in_use))
        return LeftInPlace(left=left)

    @step("delete the data that recoveries have kept", attempt=600, total=900)
    async def delete_kept_data(self, input: PodsInput) -> StepResult:
        """Delete the directory of the recoveries on each volume. Idempotent: a missing directory counts as deleted.

        The approval may be hours old, and the old data is needed again if a member has failed meanwhile.
        """
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, input.target, pod) for pod in input.pods))
            serving = with_quorum(await ask_running_members(self._tools, input.target))
            if others := [pod for pod in input.pods if pod not in serving]:
                raise PreconditionFailed(
                    f"the old data is still needed, because {', '.join(others)} is not healthy"
                )
            await attempt.check_before_change()
            await gather(*(volume.delete_kept_data() for volume in volumes))
        return StepResult()

    async def _restore_all(
        self,
        attempt: Attempt,
        target: RecoveryTarget,
        volumes: Sequence[MemberVolume],
        unprepared: list[MemberVolume],
    ) -> None:
        """Restore the worker's snapshot; without it, the source's snapshot or the restored data of another volume."""
        path = Path(target.snapshot_path)
        if not await asyncio.to_thread(path.is_file):  # another worker has that file
            if prepared := [each for each in volumes if each not in unprepared]:
                # etcd may have run on a volume that is switched.
                unused = [each for each in prepared if not await each.has_begun_to_switch()]
                await gather(*(_copy_restored(attempt, each, (unused or prepared)[0]) for each in unprepared))
                return
            source = next((each for each in volumes if each.is_source), None)
            path = Path((await self._fetch(attempt, target, source)).path)
        await gather(*(_restore(attempt, volume, path) for volume in unprepared))

    async def _must_be_stopped(self, target: RecoveryTarget) -> None:
        if target.keeps_pods:
            if started := await in_place.not_stopped(self._tools, target):
                raise NoProgress(f"somebody has started etcd again in {', '.join(started)}")
            return
        stateful_set = await read_stateful_set(self._tools, target)
        if stateful_set["spec"]["replicas"] or await pods_of(self._tools, stateful_set):
            raise NoProgress(f"somebody has scaled {target.stateful_set} up again: pause its controller")

    async def _fetch(
        self, attempt: Attempt, target: RecoveryTarget, volume: MemberVolume | None = None
    ) -> Snapshot:
        settings = self._tools.settings
        volume = volume or await mount(self._tools, attempt, target, target.source_pod, before_stop=True)
        size = await volume.size_of(SOURCE)
        if not size or target.source is None:
            name = recovery_pod_name(volume.member, settings)
            raise NoProgress(
                f"pod {name} no longer has the snapshot, and this worker has no {target.snapshot_path or 'copy'}"
                + (": copy that file to this worker" if target.snapshot_path else "")
            )
        if settings.snapshot_dir is None or (problem := await asyncio.to_thread(worker_side, settings, size)):
            raise SnapshotRefused(
                problem if settings.snapshot_dir else "REPLACE_ETCD_SNAPSHOT_DIR is not set"
            )
        run = target.token[-8:]
        folder = await asyncio.to_thread(folder_for, settings.snapshot_dir, target.user_cluster, run)
        name = f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{run}-{attempt.token[:4]}-recovery.db"
        with (
            SnapshotOnWorker(folder / name) as file,
            reporting(lambda: f"received {file.checksum.size} of {size} bytes of the snapshot"),
        ):
            await volume.stream(
                SHELL,
                ["cat", SOURCE],
                lambda chunk: asyncio.to_thread(file.write, chunk),
                silence=SILENCE_SECONDS,
            )
            if file.checksum.size != size or not file.checksum.is_valid:
                raise SnapshotDamaged(f"received {file.checksum.size} of {size} bytes, or a wrong checksum")
            snapshot = Snapshot(
                host=host(),
                path=str(file.path),
                size=size,
                sha256=file.checksum.sha256,
                revision=target.source.revision,
            )
            await asyncio.to_thread(file.keep, snapshot.model_dump_json(indent=1))
        return snapshot


async def _must_be_as_checked(volume: MemberVolume, fingerprints: dict[str, str]) -> None:
    """A member may have run, and accepted writes, between the check and the switch. A new `emptyDir` has no log."""
    pod = volume.member.pod
    if pod not in fingerprints or await volume.has_begun_to_switch():
        return
    if await volume.fingerprint() not in (fingerprints[pod], ""):
        raise NoProgress(f"etcd has run in {pod} since its data was checked: pause whatever has started it")


async def _restore(attempt: Attempt, volume: MemberVolume, path: Path) -> None:
    size = (await asyncio.to_thread(path.stat)).st_size
    await attempt.check_before_change()
    if not volume.is_source or await volume.size_of(SOURCE) != size:
        await volume.must_have_room(SCRATCH, size)
        await volume.upload(SOURCE, size, chunks_of(path))
    await attempt.check_before_change()
    await volume.prepare(attempt.token, size)
    attempt.settled()


async def _copy_restored(attempt: Attempt, volume: MemberVolume, other: MemberVolume) -> None:
    await attempt.check_before_change()
    size = await volume.receive_restored(other)
    await attempt.check_before_change()
    await volume.prepare(attempt.token, size, is_received=True)
    attempt.settled()

"""The steps of a recovery on the members' data: examine it, restore the source beside it, and switch."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from activities import RecoveryActivities
from replace_etcd.cluster import CLAIM, POD
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.repair.membership import remedy_to_scale
from replace_etcd.errors import (
    CommandFailed,
    NoProgress,
    NotYet,
    PreconditionFailed,
    RecordGone,
    SnapshotDamaged,
)
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.histories import EMPTY_REVISION
from replace_etcd.kubernetes.edits.scale import size_of, with_size
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.pods.kept_data import recoveries_of
from replace_etcd.models.etcd_diagnosis import NextAction
from replace_etcd.models.failure import Failure, as_line
from replace_etcd.models.in_words import counted
from replace_etcd.models.large_database import check_size
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Judged, Verdict, any_refusal
from replace_etcd.models.recovery import THE_FILE, Action, Candidate, Reading, RecoveryRequest, RecoveryTarget
from replace_etcd.models.recovery_steps import (
    ExaminationInput,
    PodsInput,
    RecoveryInput,
    SnapshotsInput,
    SourceConfirmed,
    SwitchedVolumes,
    SwitchInput,
    TargetUpdated,
)
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.unfinished_replacement import with_unfinished_replacement
from replace_etcd.recovery.answers import (
    ask_running_members,
    read_stateful_set,
    with_quorum,
    without_outside_leader,
)
from replace_etcd.recovery.etcd_files import identity
from replace_etcd.recovery.held_back.plan import pods_to_start, with_held_back_pods
from replace_etcd.recovery.kept_data.plan import plan_deletion, plan_undo
from replace_etcd.recovery.peer_urls.plan import DnsNames, check_hooks
from replace_etcd.recovery.repair.plan import repair_in
from replace_etcd.recovery.restore import ranking
from replace_etcd.recovery.restore.earlier_data import check_earlier_data, directories_in_use
from replace_etcd.recovery.restore.examination import Examination
from replace_etcd.recovery.restore.findings import (
    action_instead,
    check_kept_source,
    check_need,
    check_v2_keys,
    with_learners,
)
from replace_etcd.recovery.restore.later_copy import plan_copy
from replace_etcd.recovery.restore.renaming import renaming_of_followers, renaming_of_volumes
from replace_etcd.recovery.restore.source import Reader, file_of
from replace_etcd.recovery.restore.source_snapshot import (
    check_room,
    refuse_snapshot_directory,
    save_source,
    with_peer_urls,
)
from replace_etcd.recovery.usable_volumes import mount_usable, with_usable_volumes
from replace_etcd.recovery.volumes import in_place
from replace_etcd.recovery.volumes.distribution import distribute, state_in, state_on_worker
from replace_etcd.recovery.volumes.fetching import fetch_snapshot
from replace_etcd.recovery.volumes.opened_copy import delete_copies
from replace_etcd.recovery.volumes.pods import mount, with_few_attempts
from replace_etcd.recovery.volumes.search import Searched, search
from replace_etcd.recovery.volumes.volume import RUNNING, SOURCE, MemberVolume, kept_by
from replace_etcd.runtime.gather import gather
from replace_etcd.snapshot.file import mebibytes
from replace_etcd.snapshot.on_worker import directory_problem
from replace_etcd.step import FIRST, HOUR, MONTH, report_progress, step


class RecoverySourceActivities(RecoveryActivities):
    """Steps that read the members' data. They start recovery Pods, and write nothing to a volume."""

    @step(
        "examine the data of each member",
        attempt=MONTH,
        total=2 * HOUR,
        interruptible=True,
        undo=("delete_recovery_pods",),
        only_reads=True,
        reads_data=True,
    )
    async def examine_data(self, input: ExaminationInput) -> TargetUpdated:
        """Open every candidate, choose the source, and leave its snapshot in the recovery Pods.

        Idempotent: each attempt deletes the copies of earlier attempts, and begins again.
        """
        tools = self._tools
        target = input.target.model_copy(update={"copies_later": False, "snapshot_path": ""})
        later = dict[str, Any]()
        is_planning = input.fence.phase is Phase.EXAMINING
        async with with_few_attempts(), fenced(tools, input) as attempt, AsyncExitStack() as stack:
            mounts = mount_usable(tools, attempt, target, input.pods, before_stop=is_planning)
            (target, volumes), statuses = await gather(mounts, ask_running_members(tools, target))
            await gather(*(delete_copies(each, SOURCE, RUNNING) for each in volumes))
            report_progress("opening a copy of each member's data")
            target, found = await self._examine(target, input, volumes, statuses, stack)
            unreadable = {
                pod: files.problem
                for pod, files in found.reader.files.items()
                if files.problem and pod in input.pods
            }
            target, checks = await with_usable_volumes(tools, target, volumes, unreadable)
            target = await self._with_choice(target, input.request, found, is_planning=is_planning)
            # Members that are listed at stale peer URLs do not find each other, whatever their data.
            no_vote = target.member_pods if target.renaming else with_learners(input.unsound, statuses)
            if is_planning and not found.wanted and (lesser := await self._with_held_back(target, no_vote)):
                await gather(*map(delete_copies, volumes))
                return TargetUpdated(target=lesser, note="the pods that are held back have sound data")
            if not ranking.is_kept(found.wanted or "") or found.wanted in found.candidates:
                checks += check_need(target, input.request, no_vote, await self._next_action(target, no_vote))
            checks += check_hooks(target, [*statuses]) if target.renaming else []
            if target.source is None:
                kept = await gather(*(each.kept_directories() for each in volumes if each.has_data))
                checks += check_kept_source(target, found.wanted, [one.name for each in kept for one in each])
            with_v2_keys = [pod for pod, files in found.reader.files.items() if files.log.has_v2_keys]
            checks += check_v2_keys(with_v2_keys)
            if target.source and not any_refusal(checks):
                target, of_snapshots = await self._with_snapshots(target, input.request, found, volumes)
                checks += of_snapshots
                holder = found.reader.copies[target.source.name if target.source else ""].volume
                later = await plan_copy(tools.settings, target, input.request, holder)
                target = target.model_copy(update={"copies_later": bool(later)})
            await gather(*map(delete_copies, volumes))
        if not is_planning:
            _must_be_as_approved(input.target, target, checks)
        note = ranking.describe(target.source) if target.source else "no source"
        return TargetUpdated(target=target, checks=checks if is_planning else [], note=note, **later)

    @step(
        "look for the data that runs have kept",
        attempt=300,
        total=600,
        interruptible=True,
        undo=("delete_recovery_pods",),
        only_reads=True,
    )
    async def find_kept_data(self, input: PodsInput) -> TargetUpdated:
        """List the kept data on each volume. The target gets that list, or for `undo` the last recovery's token."""
        target = input.target
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            plan = plan_undo if target.action is Action.UNDO else plan_deletion
            target, checks = await plan(target.with_members([each.member for each in volumes]), volumes)
        return TargetUpdated(target=target, checks=checks, note=checks[0].evidence)

    @step(
        "search the volumes for earlier data",
        attempt=600,
        total=1200,
        interruptible=True,
        undo=("delete_recovery_pods",),
        only_reads=True,
    )
    async def search_for_earlier_data(self, input: RecoveryInput) -> TargetUpdated:
        """Refuse a repair that could form an empty cluster, unless nothing shows that the members have had data."""
        tools, target = self._tools, input.target
        cluster, namespace = tools.cluster, target.user_cluster
        async with with_few_attempts(), fenced(tools, input) as attempt:
            observed = await observe(tools, await read_objects(tools, await read_stateful_set(tools, target)))
            pods = [pod for pod in target.member_pods if not observed.member(pod).never_had_volume]
            found = await gather(*(self._search(attempt, target, observed.member(pod)) for pod in pods))
            may_list = await cluster.permitted("list", "", CLAIM.plural, namespace)
            claims = await cluster.find(CLAIM, namespace) if may_list else None
        repair, checks = check_earlier_data(
            observed, repair_in(target), dict(zip(pods, found, strict=True)), claims
        )
        target = target.model_copy(update={"repair": repair})
        return TargetUpdated(target=target, checks=checks, note=checks[0].evidence)

    async def _search(self, attempt: Attempt, target: RecoveryTarget, seen: MemberEvidence) -> Searched:
        member = target.member(seen.name)
        if seen.pod and not seen.pod.node_name:
            return Searched(why_not="no node takes its pod")
        if not member.volume.outlives_pod:  # the volume is as old as the pod's options
            return Searched()
        if member.is_exclusive or member.needs_volume:
            return Searched(why_not="no second pod can mount it")
        try:
            volume = await mount(self._tools, attempt, target, member.pod)
            return await search(volume, directories_in_use(target.members, member))
        except (CommandFailed, NoProgress) as error:
            return Searched(why_not=str(error))

    @step("check that the quorum is still lost", attempt=60, total=300, interruptible=True, only_reads=True)
    async def confirm_lost_quorum(self, input: RecoveryInput) -> StepResult:
        """Raise `PreconditionFailed` if members have a quorum by now, unless they are wiped as planned, or restored."""
        target = input.target
        statuses = await ask_running_members(self._tools, target)
        restored = identity.cluster_id(target)
        serving = with_quorum({pod: each for pod, each in statuses.items() if each.cluster_id != restored})
        planned = {each.name for each in target.candidates if each.reading is Reading.SERVING}
        newest = max((status.revision for status in serving.values()), default=0)
        if serving and target.overrides_quorum:
            return StepResult(note=f"the quorum in {', '.join(serving)} gives way to the named source")
        if serving and (set(serving) - planned or newest > EMPTY_REVISION):
            raise PreconditionFailed(
                f"etcd has a quorum now, in {', '.join(serving)}, and a restore would lose its writes"
            )
        return StepResult(
            note="only the wiped members have a quorum" if serving else "no member follows a leader"
        )

    @step(
        "check that no volume has newer data",
        attempt=MONTH,
        total=2 * HOUR,
        interruptible=True,
        only_reads=True,
        reads_data=True,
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
        note = f"{len(changed)} of {counted(len(volumes), 'volume')} had changed and had to be read again"
        return SourceConfirmed(fingerprints=logs, note=note)

    async def _examine(
        self,
        target: RecoveryTarget,
        input: ExaminationInput,
        volumes: Sequence[MemberVolume],
        statuses: dict[str, MemberStatus],
        stack: AsyncExitStack,
    ) -> tuple[RecoveryTarget, Examination]:
        """Read the data, and return the target with the peer URLs that have changed."""
        request, reader = input.request, Reader(target, self._tools.settings, stack)
        names = DnsNames.of(await read_stateful_set(self._tools, target))
        renaming = target.renaming or await renaming_of_followers(
            self._survivors, target, names, statuses, volumes
        )
        target = target.model_copy(update={"renaming": renaming})
        statuses = without_outside_leader(target, statuses)
        wanted = THE_FILE if request.from_snapshot else request.source
        has_served = target.overrides_quorum or wanted in with_quorum(statuses)
        found = Examination(reader, target.member_pods, wanted, has_served=has_served, unsound=input.unsound)
        await found.read([each for each in volumes if each.has_data or each.member.pod in statuses], statuses)
        for each in volumes:  # stopped members report no size, and their start takes longer with it
            self._tools.note_database(target.user_cluster, each.database_bytes)
        renaming = renaming_of_volumes(target, names, found, input.unsound)
        if request.from_snapshot and volumes:
            file = await asyncio.to_thread(file_of, self._tools.settings, request.from_snapshot)
            found.candidates[THE_FILE] = await reader.read_file(volumes[0], *file)
        elif not (wanted or reader.serving or renaming):
            await found.confirm_soundness(input.unsound)
        return target.model_copy(update={"renaming": renaming}), found

    async def _with_held_back(self, target: RecoveryTarget, unsound: Sequence[str]) -> RecoveryTarget | None:
        """Return the target that only starts held-back pods; None if that does not help.

        Only that procedure undoes a scale-down, so a restore is refused until somebody has scaled etcd back.
        """
        stateful_set = await read_stateful_set(self._tools, target)
        pods = {pod.name: pod for pod in await pods_of(self._tools, stateful_set)}
        size = len(target.members)
        is_scaled_down = 0 < size_of(stateful_set) < size
        at_full_size = with_size(stateful_set, size) if is_scaled_down else stateful_set
        held_back = pods_to_start(target, at_full_size, pods, unsound)
        if is_scaled_down and held_back is None:
            raise PreconditionFailed(
                "the pods of the scale-down lack the sound data for a quorum",
                remedies=[remedy_to_scale(target.user_cluster, target.stateful_set, size)],
            )
        if is_scaled_down and held_back:
            held_back = held_back.model_copy(update={"replicas": size})
        return with_held_back_pods(target, held_back) if held_back else None

    async def _with_choice(
        self, target: RecoveryTarget, request: RecoveryRequest, found: Examination, *, is_planning: bool
    ) -> RecoveryTarget:
        """A running cluster is asked last: a member of that cluster can never be ahead of a later answer."""
        had_quorum, source = found.reader.serving, found.source
        serving = with_quorum(await ask_running_members(self._tools, target)) if had_quorum else {}
        if had_quorum and not serving:
            raise NotYet(
                "the members that followed a leader no longer do, so their data has to be opened, too"
            )
        read = {each.pod: _not_read(each.pod, target) for each in target.members} | found.candidates
        candidates = [
            ranking.with_verdict(each, source, is_wanted=bool(found.wanted)) for each in read.values()
        ]
        is_in_use = any(each.is_exclusive for each in target.members) or (source and source.name in serving)
        may_change = is_in_use or target.renaming  # the members may still get entries from another cluster
        update = {
            "candidates": candidates,
            "source": next((each for each in candidates if source and each.name == source.name), None),
            "loss": found.loss(source) if source else None,
            "serving_revision": max((status.revision for status in serving.values()), default=0),
            "overrides_quorum": bool(serving and found.wanted and not request.unless_quorum),
            "is_provisional": bool(is_planning and may_change and found.wanted != THE_FILE),
            "running_pod": "",
        }
        return target.model_copy(update=update)

    async def _next_action(self, target: RecoveryTarget, unsound: Sequence[str]) -> NextAction | None:
        """Return what to do instead of a restore, for members that serve or have sound data."""
        if not (target.serving_revision or ranking.sound_majority(target.candidates, unsound, target.voters)):
            return None
        objects = await read_objects(self._tools, await read_stateful_set(self._tools, target))
        observed = await observe(self._tools, replace(objects, etcdctl=target.etcdctl))
        return action_instead(assess(await with_unfinished_replacement(self._tools, observed)))

    async def _with_snapshots(
        self,
        target: RecoveryTarget,
        request: RecoveryRequest,
        found: Examination,
        volumes: Sequence[MemberVolume],
    ) -> Judged[RecoveryTarget]:
        """Leave the snapshots of the source and of a running cluster in the Pods, and check that they have room."""
        reader, source = found.reader, target.source.name if target.source else ""
        copy = reader.copies[source]
        checks = []
        staying = [each for each in volumes if not target.member(each.member.pod).needs_volume]
        running = next((pod for pod in reader.snapshots if pod in reader.serving and pod != source), "")
        if running:
            volume = next(each for each in volumes if each.member.pod == running)
            await volume.shell("keeping the snapshot", 'mv "$1" "$2"', reader.snapshots[running], RUNNING)
        elif reader.serving and source not in reader.serving:
            evidence = (
                "the members that serve have sent no snapshot, so their data is kept only on their volumes"
            )
            checks.append(Check.warn("running data", evidence, "give --client-secret if etcd needs a login"))
        # Under a NetworkPolicy, `distribute` sends the snapshot later, on the peer port.
        is_needed = not (request.dry_run or target.is_provisional or target.has_network_policy)
        others = [
            each for each in staying if is_needed and each.has_data and each.name != copy.volume.member.pod
        ]
        target, of_source = await save_source(target, copy, others)
        checks += of_source
        new_urls = [each.new for each in target.renaming.changes] if target.renaming else []
        target = await with_peer_urls(target, copy, [*new_urls, *found.peer_urls])
        await gather(*map(delete_copies, volumes))
        size = await copy.volume.size_of(SOURCE)
        checks += await check_room(target, [each for each in staying if each.has_data], size)
        checks += check_size(size)
        needed = size * (1 + bool(running))
        if problem := await asyncio.to_thread(directory_problem, self._tools.settings, needed):
            checks.append(refuse_snapshot_directory(problem))
        return Judged(target.model_copy(update={"running_pod": running, "database_bytes": size}), checks)


def _must_be_as_approved(approved: RecoveryTarget, now: RecoveryTarget, checks: list[Check]) -> None:
    """The examination after the stop may find more data than the plan, but nothing that needs another approval."""
    refusals = [check.evidence for check in checks if check.verdict is Verdict.REFUSE]
    changed = [each for each in now.members if each.needs_volume != approved.member(each.pod).needs_volume]
    refusals += [f"{each.pod}: {each.volume_problem}" for each in changed]
    if now.loss and approved.loss and now.loss.writes > approved.loss.writes:
        refusals.append(str(now.loss))
    if refusals:
        cause = "now that the members are stopped, the plan does not hold"
        raise PreconditionFailed(Failure.of(*refusals).prefixed(cause))


def _not_read(pod: str, target: RecoveryTarget) -> Candidate:
    member = target.member(pod)
    problem = "it has no pod on a node" if target.keeps_pods else f"it has no claim {member.volume}"
    if member.volume_problem:
        problem = member.volume_problem
    elif member.is_exclusive:
        problem = "its volume is in use, and is examined once the pod has stopped"
    elif member.lost_node:
        problem = f"its node {member.lost_node.name} is lost"
    return Candidate(name=pod, problem=problem)


async def _must_not_be_newer(
    reader: Reader, target: RecoveryTarget, before: Candidate, volume: MemberVolume
) -> None:
    if target.source is None or (target.overrides_quorum and before.reading is Reading.SERVING):
        return
    await delete_copies(volume)
    (files,) = await reader.read_files([volume], {})
    if not (files.has_data or files.is_unreadable):  # the log of an empty cluster grows with each election
        return
    is_same_cluster = before.cluster_id == files.log.cluster_id != ""
    if (
        is_same_cluster
        and before.facts
        and not files.has_writes_after(before.facts.term, before.facts.last_index)
    ):
        return
    now = await reader.open_alone(files)
    is_expected = target.source.reading is Reading.FILE and before.reading in (Reading.NONE, Reading.SERVING)
    if ranking.is_newer(now, target.source, before) and not is_expected:
        raise PreconditionFailed(f"{now.name} has newer data than the plan knew, at revision {now.revision}")


class RecoveryDataActivities(RecoveryActivities):
    """Steps that write to the members' volumes."""

    @step(
        "copy the snapshot of the source out of the cluster",
        attempt=MONTH,
        total=2 * HOUR,
        interruptible=True,
        reads_data=True,
    )
    async def keep_source_snapshot(self, input: SnapshotsInput) -> TargetUpdated:
        """Store the snapshots outside the cluster. Idempotent: each attempt writes its own files."""
        target, checks = input.target, list[Check]()
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            volume_of = partial(
                mount, self._tools, attempt, target, before_stop=input.fence.phase is Phase.PREPARING
            )
            if target.running_pod:
                running = await self._fetch(target, await volume_of(target.running_pod), RUNNING)
                checks.append(Check.of("running data", Verdict.OK, f"saved at {running.host}:{running.path}"))
            if input.only_running_data:
                return TargetUpdated(target=target, checks=checks, note=as_line(*map(_in_words, checks)))
            snapshot = await self._fetch(target, await volume_of(target.source_pod))
        saved = f"{mebibytes(snapshot.size)} at {snapshot.host}:{snapshot.path}"
        return TargetUpdated(
            target=target.model_copy(update={"snapshot_path": snapshot.path}),
            snapshot=snapshot,
            checks=checks,
            note=as_line(saved, *map(_in_words, checks)),
        )

    @step(
        lambda input: f"restore the snapshot beside the data of {', '.join(input.pods)}",
        attempt=MONTH,
        total=2 * HOUR,
        interruptible=True,
        undo=("discard_restored_data",),
        reads_data=True,
    )
    async def restore_beside_old_data(self, input: PodsInput) -> TargetUpdated:
        """Restore each member of the new cluster into a directory of its own; no member uses that directory yet.

        Idempotent: the directory gets its final name only when it is complete.
        """
        target = input.target
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            prepared = await gather(*(volume.is_prepared() for volume in volumes))
            unprepared = [
                volume for volume, is_prepared in zip(volumes, prepared, strict=True) if not is_prepared
            ]
            report_progress("restoring the snapshot on each volume")
            if unprepared:
                await self._restore_all(attempt, target, volumes, unprepared)
        restored = target.with_members([each.member for each in volumes])
        return TargetUpdated(target=restored, note=f"token {target.token}")

    @step("look for volumes that are switched already", attempt=300, total=600)
    async def find_switched_volumes(self, input: PodsInput) -> SwitchedVolumes:
        """If there is none, set the record back to before the switch, so that every later run may roll back, too.

        The record stays if the source has lost its volume.
        """
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, input.target, pod) for pod in input.pods))
            pods = [each.member.pod for each in volumes if await each.has_begun_to_switch()]
            unprepared = [each.member.pod for each in volumes if not await each.is_prepared()]
            source = input.target.source.pod if input.target.source else ""
            is_source_lost = any(each.pod == source and each.needs_volume for each in input.target.members)
            if not pods and not is_source_lost:
                await attempt.write_down(phase=Phase.STOPPING, furthest=Phase.STOPPING)
        return SwitchedVolumes(
            pods=pods, unprepared=unprepared, note=", ".join(pods) or "there is none", typed_is_idle=not pods
        )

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
                raise NoProgress(error.failure) from error
            kept = await gather(*(each.kept_in(aside) for each in volumes))
        what = "the data with the writes since the recovery" if following == "old" else "the former data"
        return LeftInPlace.of(
            *(f"the volume of {each.member.pod} has no old data" for each in new),
            kept=[each for on_volume in kept for each in on_volume],
            note=f"{what} is in {kept_by(target, 'POD', aside).path}",
        )

    @step("delete the restored data, which was not used", attempt=300, gives_back=True, priority=FIRST)
    async def discard_restored_data(self, input: PodsInput) -> LeftInPlace:
        """Undo `restore_beside_old_data`. Idempotent. A volume that cannot be mounted must not block the rollback."""
        target = input.target
        left = list[Failure]()
        async with fenced(self._tools, input) as attempt:

            async def discard(pod: str) -> None:
                try:
                    volume = await mount(self._tools, attempt, target, pod)
                except RecordGone:
                    raise
                except (NoProgress, PreconditionFailed) as error:
                    left.append(
                        error.failure.prefixed(f"{recoveries_of(pod)} may be left on the volume of {pod}")
                    )
                    return
                await attempt.check_before_change()
                await volume.discard()

            # An exclusive claim can be mounted only while its member has no pod.
            exclusive = [pod for pod in input.pods if target.member(pod).is_exclusive]
            in_use = [
                pod for pod in exclusive if await self._tools.cluster.get(POD, pod, target.user_cluster)
            ]
            await gather(*(discard(pod) for pod in input.pods if pod not in in_use))
        return LeftInPlace.of(*left)

    @step("delete the data that runs have kept", attempt=600, total=900)
    async def delete_kept_data(self, input: PodsInput) -> StepResult:
        """Delete the kept data that the plan lists. Idempotent: a missing directory counts as deleted.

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
        """Restore the source's snapshot, from its Pod or from the worker; else the restored data of another volume."""
        path = Path(target.snapshot_path)
        source = next((each for each in volumes if each.is_source), None)
        wanted = await state_on_worker(path) or (await state_in(source) if source else None)
        if wanted is None and (prepared := [each for each in volumes if each not in unprepared]):
            # etcd may have run on a volume that is switched.
            unused = [each for each in prepared if not await each.has_begun_to_switch()]
            await gather(*(_copy_restored(attempt, each, (unused or prepared)[0]) for each in unprepared))
            return

        async def on_worker() -> Path:
            nonlocal path
            if not await asyncio.to_thread(path.is_file):  # no copy was made, or another worker has that file
                holder = source or await mount(
                    self._tools, attempt, target, target.source_pod, before_stop=True
                )
                path = Path((await self._fetch(target, holder)).path)
            return path

        if (wanted := wanted or await state_on_worker(await on_worker())) is None:
            raise SnapshotDamaged(f"{path} cannot be read")
        await attempt.check_before_change()
        attempt.settled()  # a snapshot in a Pod changes no volume
        await distribute(wanted, volumes, unprepared, on_worker)
        await gather(*(_restore(attempt, volume) for volume in unprepared))

    async def _must_be_stopped(self, target: RecoveryTarget) -> None:
        if target.keeps_pods:
            if started := await in_place.not_stopped(self._tools, target):
                raise NoProgress(f"somebody has started etcd again in {', '.join(started)}")
            return
        stateful_set = await read_stateful_set(self._tools, target)
        if stateful_set.replicas or await pods_of(self._tools, stateful_set):
            raise NoProgress(
                f"somebody has scaled {target.stateful_set} up again",
                remedies=[Remedy.of("pause the controller that scales the StatefulSet")],
            )

    async def _fetch(self, target: RecoveryTarget, volume: MemberVolume, path: str = SOURCE) -> Snapshot:
        revision = target.source.revision if target.source and path == SOURCE else target.serving_revision
        return await fetch_snapshot(self._tools, target, volume, path, revision)


def _in_words(check: Check) -> str:
    return f"the {check.name} is {check.evidence}"


async def _must_be_as_checked(volume: MemberVolume, fingerprints: dict[str, str]) -> None:
    """A member may have run, and accepted writes, between the check and the switch. A new `emptyDir` has no log."""
    pod = volume.member.pod
    if pod not in fingerprints or await volume.has_begun_to_switch():
        return
    if await volume.fingerprint() not in (fingerprints[pod], ""):
        raise NoProgress(
            f"etcd has run in {pod} since its data was checked",
            remedies=[Remedy.of("pause whatever has started etcd")],
        )


async def _restore(attempt: Attempt, volume: MemberVolume) -> None:
    size = await volume.size_of(SOURCE)
    await attempt.check_before_change()
    await volume.prepare(attempt.token, size)
    attempt.settled()


async def _copy_restored(attempt: Attempt, volume: MemberVolume, other: MemberVolume) -> None:
    await attempt.check_before_change()
    size = await volume.receive_restored(other)
    await attempt.check_before_change()
    await volume.prepare(attempt.token, size, is_received=True)
    attempt.settled()

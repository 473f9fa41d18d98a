"""Examines the data of every member, chooses the source, and checks later that it is still the newest."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.errors import NotYet, PreconditionFailed
from replace_etcd.kubernetes.pods.utility_pod import CLIENT_DIRECTORY
from replace_etcd.models.plan import Findings
from replace_etcd.models.recovery import THE_FILE, Action, Candidate, Reading, RecoveryRequest, RecoveryTarget
from replace_etcd.models.recovery_steps import (
    ExaminationInput,
    PodsInput,
    RecoveryInput,
    SourceConfirmed,
    TargetUpdated,
)
from replace_etcd.models.steps import StepResult
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.record.fence import fenced
from replace_etcd.recovery import choice, for_recovery, identity
from replace_etcd.recovery.answers import ask_running_members, read_stateful_set, with_quorum
from replace_etcd.recovery.findings import check_need
from replace_etcd.recovery.opened_copy import OpenedCopy, delete_copies
from replace_etcd.recovery.pods import mount
from replace_etcd.recovery.retries import with_few_attempts
from replace_etcd.recovery.source import Reader, file_of
from replace_etcd.recovery.volume import SOURCE, MemberVolume
from replace_etcd.runtime.gather import gather
from replace_etcd.snapshot.file import mebibytes
from replace_etcd.step import HOUR, report_progress, step
from replace_etcd.toolbox import Toolbox


class RecoverySourceActivities:
    """Steps that read the members' data. They start recovery Pods, and write nothing to a volume."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = for_recovery(tools)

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
            action = assess(await observe(tools, replace(objects, etcdctl=target.etcdctl))).next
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

"""Examines the volumes of members that have left, stops their pods, and releases those pods again."""

from contextlib import AsyncExitStack, suppress

from activities import RecoveryActivities
from replace_etcd.cluster import POD, STATEFUL_SET, Object, Patch
from replace_etcd.diagnosis.remedies import ASK_FOR_SECRET
from replace_etcd.errors import CommandFailed, NotYet, PreconditionFailed
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.command_results import denial_in, error_message
from replace_etcd.etcd.etcdctl import USER_LIST, parse_hash
from replace_etcd.etcd.health import read_health
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits import departed_pods
from replace_etcd.kubernetes.edits.headless_service import publish_all_pods, restore_headless_service
from replace_etcd.kubernetes.edits.patches import added, guarded_patch
from replace_etcd.kubernetes.edits.stateful_set import on_delete_stays, pods_of, would_restart
from replace_etcd.models.plan import Findings
from replace_etcd.models.recovery import Candidate, RecoveryTarget
from replace_etcd.models.recovery_steps import PodsInput, RecoveryInput, TargetUpdated
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.observe import read_objects
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery.addition import (
    addition_of,
    check_data,
    check_learners,
    doubt_about,
    is_newer,
    with_verdict,
)
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.choice import certain_revision
from replace_etcd.recovery.departed import (
    ask_voters,
    edit_stateful_set,
    has_claim,
    keep_stopped,
    learners_of,
    restore_command,
    without_leftovers,
)
from replace_etcd.recovery.first_log import cluster_id_in
from replace_etcd.recovery.opened_copy import OpenedCopy, delete_copies
from replace_etcd.recovery.pods import mount
from replace_etcd.recovery.retries import with_few_attempts
from replace_etcd.recovery.source import Reader
from replace_etcd.recovery.volume import SHORT_SECONDS, MemberVolume
from replace_etcd.runtime.gather import gather
from replace_etcd.step import FIRST, HOUR, step

BEGINNING_OF_LOG = 'for file in "$log"/*.wal; do [ ! -e "$file" ] || exec od -An -v -tx1 -N128 "$file"; done'


class RecoveryDepartedActivities(RecoveryActivities):
    """Steps that act on all pods without a voter."""

    @step(
        "examine the data of the members that have left",
        attempt=HOUR,
        total=2 * HOUR,
        interruptible=True,
        undo=("delete_recovery_pods",),
        only_reads=True,
    )
    async def examine_departed_data(self, input: RecoveryInput) -> TargetUpdated:
        """Compare each volume with the voters' data, and check that learners can join. It writes to no volume.

        If a volume has newer data, the voters are not the members that are left, and the target loses its `addition`.
        """
        tools, findings, addition = self._tools, Findings(), addition_of(input.target)
        async with with_few_attempts(), fenced(tools, input) as attempt:
            target = await self._with_access(input.target, findings)
            if findings.refused:
                return TargetUpdated(target=target, checks=findings.checks)
            members = [*map(target.member, addition.departed)]
            pods = [each.pod for each in members if not (each.needs_volume or each.is_exclusive)]
            volumes = await gather(*(mount(tools, attempt, target, pod) for pod in pods))
            read = await gather(*(self._read(target, volume) for volume in volumes))
            # Asked last, so that no member is ahead.
            revision = (await ask_voters(tools, target)).status.revision
            if not addition.trusts_voters and any(is_newer(each, revision) for each in read):
                restore = input.target.model_copy(update={"addition": None})
                return TargetUpdated(target=restore, note="a volume has newer data than the running members")
            candidates = [with_verdict(each, addition.cluster_id, revision) for each in read]
            target = target.with_members([volume.member for volume in volumes])
            target = target.model_copy(update={"candidates": candidates, "serving_revision": revision})
            check_data(findings, target)
            health = await read_health(self._survivors, target, addition.voters, listed_by=addition.voters)
            if problems := [*filter(None, [health.why_silent]), *health.unanswered]:
                raise NotYet("; ".join(problems))
            objects = await read_objects(tools, await read_stateful_set(tools, target))
            target = await check_learners(tools, objects, findings, target, health)
        return TargetUpdated(
            target=target, checks=findings.checks, note=f"the voters are at revision {revision}"
        )

    @step(
        lambda input: f"stop {', '.join(input.pods)}",
        attempt=400,
        total=600,
        interruptible=True,
        undo=("release_departed_pods",),
    )
    async def stop_departed_pods(self, input: PodsInput) -> StepResult:
        """Set `OnDelete`, and keep the pods stopped, so that no start script adds a voter or forms a cluster.

        Idempotent: a stopped pod stays stopped. A pod whose member has become a voter since the plan keeps running.
        """
        tools, target = self._tools, input.target
        async with fenced(tools, input) as attempt:
            if learners_of(attempt) is None:
                await attempt.write_down(learners={})
            await edit_stateful_set(tools, attempt, target, departed_pods.on_delete)
            await publish_all_pods(tools, attempt, target)
            pods = await without_leftovers(tools, attempt, target, input.pods)
            await gather(*(keep_stopped(tools, attempt, target, pod) for pod in pods))
        return StepResult(note=", ".join(pods))

    @step(
        "check that no volume has newer data by now",
        attempt=HOUR,
        total=2 * HOUR,
        interruptible=True,
        only_reads=True,
    )
    async def confirm_departed_data(self, input: RecoveryInput) -> StepResult:
        """Open again the data that has changed since the plan, or that could not be mounted beside its pod."""
        tools, target, addition = self._tools, input.target, addition_of(input.target)
        if addition.trusts_voters:
            return StepResult(note="the request has chosen the voters' data")
        before = {each.name: each.fingerprint for each in target.candidates}
        async with with_few_attempts(), fenced(tools, input) as attempt:
            voters = await ask_voters(tools, target)
            pods = [
                pod
                for pod in addition.departed
                if not voters.votes(pod) and await has_claim(tools, target, pod)
            ]
            volumes = await gather(*(mount(tools, attempt, target, pod) for pod in pods))
            changed = [each for each in volumes if before.get(each.member.pod) != await each.fingerprint()]
            for found in await gather(*(self._read(target, volume) for volume in changed)):
                if doubt := doubt_about(found, addition.cluster_id, voters.status.revision):
                    raise PreconditionFailed(f"{found.name} has other data than the plan knew: {doubt}")
        return StepResult(note=f"{len(changed)} of {len(volumes)} volumes had changed")

    @step(
        "restore StatefulSet {target.stateful_set}", attempt=240, total=900, gives_back=True, priority=FIRST
    )
    async def release_departed_pods(self, input: RecoveryInput) -> LeftInPlace:
        """Restore the template, let stopped pods go, and restore the Service and the update strategy.

        The strategy stays `OnDelete` if it would restart a pod. Idempotent: only what still has our edit is changed.
        """
        tools, target, left = self._tools, input.target, list[str]()
        async with fenced(tools, input) as attempt:
            found = None
            with suppress(PreconditionFailed):  # the StatefulSet was deleted, and only its pods have our edit
                found = await restore_command(tools, attempt, target)
            for pod in addition_of(target).departed:
                await guarded_patch(
                    tools, attempt, POD, pod, target.user_cluster, change=departed_pods.without_finalizer
                )
            await restore_headless_service(tools, attempt, target)
            if found:
                left = await self._restore_strategy(attempt, target, found)
        return LeftInPlace(note="; ".join(left), left=left)

    async def _restore_strategy(self, attempt: Attempt, target: RecoveryTarget, found: Object) -> list[str]:
        strategy, place = addition_of(target).update_strategy, (target.stateful_set, target.user_cluster)
        pods = [
            pod for pod in await pods_of(self._tools, found) if "deletionTimestamp" not in pod["metadata"]
        ]
        if outdated := [pod["metadata"]["name"] for pod in pods if would_restart(pod, found, strategy)]:
            way_out = WayOut(
                sentence="once every member is healthy, and not before, continue the rollout",
                commands=[kubectl_commands.set_strategy(target.user_cluster, target.stateful_set, strategy)],
            )
            return [f"{on_delete_stays(outdated)}; {way_out}"]

        def restored(now: Object | None) -> Patch:
            is_ours = now is not None and now["spec"]["updateStrategy"] == ON_DELETE != strategy
            return [added("/spec/updateStrategy", strategy)] if is_ours else []

        await guarded_patch(self._tools, attempt, STATEFUL_SET, *place, change=restored, found=found)
        return []

    async def _with_access(self, target: RecoveryTarget, findings: Findings) -> RecoveryTarget:
        """Return the target with root's Secret only if the etcd pods may not administer etcd themselves."""
        pod, said = addition_of(target).voters[0], ""
        without_secret = target.model_copy(update={"client_secret": "", "client_password_key": ""})
        for tried in (without_secret, *([target] if target.client_secret else [])):
            answer = await self._survivors.run(tried, pod, USER_LIST)
            if not denial_in(answer.stderr):
                output_of("etcdctl user list", answer)
                return tried
            said = error_message(answer.stderr)
        findings.refuse("authentication", f"etcdctl may not administer etcd: {said}", ASK_FOR_SECRET)
        return target

    async def _read(self, target: RecoveryTarget, volume: MemberVolume) -> Candidate:
        """The cluster ID comes from the log itself, because etcd does not start on a copy of a removed member."""
        await delete_copies(volume)
        async with AsyncExitStack() as stack:
            reader = Reader(target, self._tools.settings, stack)
            found = await reader.read_member(volume)
            copy = reader.copies.get(found.name)
            differs = copy is not None and await self._differs(target, copy, certain_revision(found))
        await delete_copies(volume)
        beginning = await volume.shell("reading the log", BEGINNING_OF_LOG, seconds=SHORT_SECONDS)
        update = {"cluster_id": cluster_id_in(bytes.fromhex(beginning)), "has_other_history": differs}
        return found.model_copy(update=update)

    async def _differs(self, target: RecoveryTarget, copy: OpenedCopy, revision: int) -> bool:
        """Whether the voters have another hash at this revision. After a compaction, that cannot be known."""
        own = await copy.hash_at(revision) if revision > 0 else None
        if own is None or own.compact_revision >= revision:
            return False
        question = ["endpoint", "hashkv", f"--rev={revision}", "-w", "json"]
        answer = await self._survivors.run(target, addition_of(target).voters[0], question)
        try:
            theirs = parse_hash(output_of("etcdctl endpoint hashkv", answer))
        except CommandFailed as error:
            if "required revision" in str(error):  # it has been compacted, or is a future revision
                return False
            raise
        return own.compact_revision == theirs.compact_revision and own.hash != theirs.hash

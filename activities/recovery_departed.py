"""The steps for members that have left: examine their volumes, stop their pods, and add them again as learners.

A learner does not count for the quorum, so the voters keep theirs whatever happens to its pod. Every decision rests on
the leader's member list, never on the answer to a change.
"""

import time
from contextlib import AsyncExitStack, suppress
from functools import partial

from temporalio import activity

from activities import RecoveryActivities
from replace_etcd.cluster import POD, STATEFUL_SET, Object, Patch
from replace_etcd.diagnosis.judge import diagnose_member
from replace_etcd.diagnosis.pod import why_not_started
from replace_etcd.diagnosis.process import why_silent
from replace_etcd.diagnosis.remedies import ASK_FOR_SECRET
from replace_etcd.diagnosis.waiting import describe_with_remedy, needs_a_person
from replace_etcd.errors import (
    CannotStart,
    CommandFailed,
    NoProgress,
    NotStarted,
    NotYet,
    PreconditionFailed,
    RecordGone,
)
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.command_results import denial_in, error_message
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, USER_LIST, parse_hash
from replace_etcd.etcd.health import read_health
from replace_etcd.etcd.progress import Progress, wait_until
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits import departed_pods
from replace_etcd.kubernetes.edits.departed_pods import LEARNER_FILE
from replace_etcd.kubernetes.edits.headless_service import publish_all_pods, restore_headless_service
from replace_etcd.kubernetes.edits.patches import added, guarded_patch
from replace_etcd.kubernetes.edits.stateful_set import on_delete_stays, pods_of, would_restart
from replace_etcd.kubernetes.pods.utility_pod import DATA
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.kubernetes.waits import wait_for
from replace_etcd.models.plan import Findings, Member
from replace_etcd.models.recovery import Candidate, RecoveryTarget
from replace_etcd.models.recovery_steps import (
    LearnerInput,
    PodsInput,
    PromotionInput,
    RecoveryInput,
    TargetUpdated,
    Verified,
)
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.observe import read_objects
from replace_etcd.observation.replica import collect_member, now_of
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery.addition import (
    addition_of,
    check_data,
    check_learners,
    doubt_about,
    is_newer,
    with_verdict,
)
from replace_etcd.recovery.answers import ANSWER_SECONDS, read_stateful_set
from replace_etcd.recovery.choice import certain_revision
from replace_etcd.recovery.departed import (
    POD_SECONDS,
    ask_voters,
    change_members,
    edit_stateful_set,
    has_claim,
    is_own,
    keep_stopped,
    learners_of,
    restore_command,
    without_leftovers,
)
from replace_etcd.recovery.opened_copy import OpenedCopy, delete_copies
from replace_etcd.recovery.pod import recovery_pod_name
from replace_etcd.recovery.pods import ATTEMPTS, delete_pod, mount, with_few_attempts
from replace_etcd.recovery.source import Reader
from replace_etcd.recovery.volume import SHORT_SECONDS, WAL_BYTES, MemberVolume, directory_of, how_to_delete
from replace_etcd.runtime.gather import gather
from replace_etcd.step import FIRST, HOUR, MONTH, report_progress, step

ADD_SECONDS = 60.0
READY_SECONDS = 300.0
NO_LOGIN = "rpc not supported for learner"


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
        await delete_copies(volume)
        async with AsyncExitStack() as stack:
            reader = Reader(target, self._tools.settings, stack)
            found = await reader.read_member(volume)
            copy = reader.copies.get(found.name)
            differs = copy is not None and await self._differs(target, copy, certain_revision(found))
        await delete_copies(volume)
        return found.model_copy(update={"has_other_history": differs})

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


class RecoveryLearnerActivities(RecoveryActivities):
    """Steps that change the members of the running cluster."""

    @step("add {pod} as a learner", attempt=600, total=900, interruptible=True, undo=("remove_learner",))
    async def add_learner(self, input: LearnerInput) -> StepResult:
        """Add the learner while its pod is stopped, and put its first log in the place of the old data.

        Idempotent: its own learner is kept while the pod is stopped, and markers show how far the volume is.
        """
        tools, target, name = self._tools, input.target, input.pod
        async with with_few_attempts(), fenced(tools, input) as attempt:
            pod = await self._created(target, name)
            if not departed_pods.is_kept_stopped(pod) and await without_leftovers(
                tools, attempt, target, [name]
            ):
                await keep_stopped(tools, attempt, target, name)
            if (await ask_voters(tools, target)).votes(name):
                return StepResult(note=f"{name} has become a voter meanwhile")
            volume = await mount(tools, attempt, target, name)
            await volume.must_have_room(DATA, (await ask_voters(tools, target)).status.db_size + WAL_BYTES)
            learner = await self._add(attempt, target, name)
            if not departed_pods.is_kept_stopped(await tools.cluster.get(POD, name, target.user_cluster)):
                raise NotYet(f"somebody has let pod {name} start again")
            await attempt.check_before_change()
            if not await volume.is_prepared():
                await volume.prepare_learner(attempt.token, learner.id, addition_of(target))
            await volume.exchange("old", "new")
            attempt.settled()
            mounting = recovery_pod_name(target.member(name), tools.settings)
            if found := await tools.cluster.get(POD, mounting, target.user_cluster):
                await delete_pod(
                    tools, attempt, found, grace=0
                )  # a ReadWriteOncePod claim has room for one Pod
        return StepResult(note=f"learner {learner.id}")

    @step("start {pod} on its new data", attempt=400, total=600, interruptible=True)
    async def start_learner(self, input: LearnerInput) -> StepResult:
        """Let the StatefulSet create the pod. The template is edited only until that pod exists.

        Idempotent: a pod that is no longer kept stopped is not touched.
        """
        tools, target, name = self._tools, input.target, input.pod
        skips_scripts = addition_of(target).skips_scripts
        async with with_few_attempts(), fenced(tools, input) as attempt:
            pod = await tools.cluster.get(POD, name, target.user_cluster)
            if pod is not None and departed_pods.has_finalizer(pod):
                skipping = partial(departed_pods.skipping_scripts, container=target.container)
                await edit_stateful_set(
                    tools, attempt, target, skipping if skips_scripts else departed_pods.on_delete
                )
                await guarded_patch(
                    tools, attempt, POD, name, target.user_cluster, change=departed_pods.without_finalizer
                )
            pod = await self._created(target, name, may_terminate=False)
            await restore_command(tools, attempt, target)
            runs_scripts = skips_scripts and not departed_pods.skips_scripts(pod, target.container)
            if runs_scripts and not (await ask_voters(tools, target)).votes(name):
                raise PreconditionFailed(
                    f"somebody has undone the edit of the template, so {name} runs the start scripts"
                )
        return StepResult(note="without the start scripts" if skips_scripts else "")

    @step(
        "promote the learner of {pod} when in sync",
        attempt=MONTH,
        total=MONTH,
        waits=True,
        interruptible=True,
    )
    async def promote_learner(self, input: PromotionInput) -> StepResult:
        """Wait until the learner serves clients, and promote it. Done if the pod's member is a voter."""
        tools, target, name, began = self._tools, input.target, input.pod, time.monotonic()

        async def votes(progress: Progress) -> bool:
            voters = await ask_voters(tools, target)
            if voters.votes(name):
                return True
            if (learner := voters.member_of(name)) is None:
                raise NoProgress(
                    f"the learner of {name} was removed; a preStop hook does that if a probe fails"
                )
            progress.see(learner.started)
            await self._must_serve(target, name, time.monotonic() - began)
            await change_members(tools, attempt, voters, "promote", learner.id)
            return (await ask_voters(tools, target)).votes(name)

        async with fenced(tools, input) as attempt:
            await wait_until(votes, f"the learner of {name}", tools=tools, seconds=input.patience_seconds)
            await self._allow_scripts(attempt, target, name)
        return StepResult(note=f"{name} is a voter")

    @step(
        "verify the members",
        attempt=READY_SECONDS + 120,
        total=3 * READY_SECONDS,
        waits=True,
        interruptible=True,
        only_reads=True,
    )
    async def verify_added_members(self, input: RecoveryInput) -> Verified:
        """Wait until every pod is Ready and has a healthy voter with the same hash. It changes nothing."""
        tools, target, members = self._tools, input.target, list[Member]()
        pods = [member.pod for member in target.members]

        async def is_whole(progress: Progress) -> bool:
            found = await pods_of(tools, await read_stateful_set(tools, target))
            if waiting := sorted({*pods} - {pod["metadata"]["name"] for pod in found if is_ready(pod)}):
                raise NotYet(f"not Ready: {', '.join(waiting)}")
            health = await read_health(self._survivors, target, pods, listed_by=pods)
            members[:] = health.members or []
            problems = [f"{pod}: {why}" for pod, why in health.not_healthy.items()]
            problems += [*health.unanswered, *map(str, health.alarms or []), health.difference]
            if health.leader is None or len(members) != len(pods):
                problems.append(f"{len(members)} members are listed, and the pods follow {health.followed}")
            progress.report("; ".join(filter(None, problems)))
            return not any(problems)

        async with fenced(tools, input, changes=False):
            await wait_until(is_whole, "the members", tools=tools, seconds=READY_SECONDS)
        kept = (
            f"the former data of {', '.join(addition_of(target).departed)} is {how_to_delete(target, 'old')}"
        )
        return Verified(members=members, note=f"{len(members)} voters, equal hashkv, no alarm", left=[kept])

    @step("remove the learner, and put its old data back", attempt=600, gives_back=True, priority=FIRST)
    async def remove_learner(self, input: RecoveryInput) -> LeftInPlace:
        """Undo `add_learner` for a member that is no voter. Idempotent: markers show how far each volume is.

        A member that somebody else has added stays, and so do its pod and its data.

        Voters that do not answer, and a volume that cannot be mounted, must not block the rollback: a restore may be
        the next thing to do.
        """
        tools, target, departed = self._tools, input.target, addition_of(input.target).departed
        place = f"{directory_of('POD')}/{target.token}/old"
        try:
            async with fenced(tools, input) as attempt:
                pods = await without_leftovers(tools, attempt, target, departed, only=learners_of(attempt))
                for pod in pods:
                    await self._put_old_data_back(attempt, target, pod)
                listed = [pod for pod in departed if pod not in pods]
                voting = [*filter((await ask_voters(tools, target)).votes, listed)] if listed else []
                for pod in voting:
                    await self._allow_scripts(attempt, target, pod)
        except (CommandFailed, NoProgress, NotStarted, NotYet, PreconditionFailed) as error:
            is_final = isinstance(error, NoProgress) or activity.info().attempt >= ATTEMPTS
            if isinstance(error, RecordGone) or not is_final:
                raise
            return LeftInPlace(
                left=[f"a learner may be listed, and its pod's old data may be in {place}: {error}"]
            )
        left = [f"the new voters stay: {', '.join(voting)}"] if voting else []
        left += [
            f"the member that somebody else has added for {pod} stays; the pod's old data may be in {place}"
            for pod in listed
            if pod not in voting
        ]
        return LeftInPlace(note=", ".join(pods), left=left)

    async def _created(self, target: RecoveryTarget, name: str, *, may_terminate: bool = True) -> Object:
        def exists(pod: Object | None) -> bool:
            return pod is not None and (may_terminate or "deletionTimestamp" not in pod["metadata"])

        until = f"StatefulSet {target.stateful_set} has created pod {name}"
        return await wait_for(self._tools, (POD, name, target.user_cluster), exists, until, POD_SECONDS) or {}

    async def _add(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> Member:
        """etcd refuses a member until the voters have been connected for 5 s, which is not so after a promotion."""
        tools, own, found = self._tools, target.member(pod), list[Member]()

        async def note(member_id: str) -> None:
            learners = learners_of(attempt) or {}
            if learners.get(pod) != member_id:
                await attempt.write_down(learners=learners | {pod: member_id})

        async def is_listed(_: Progress) -> bool:
            report_progress(f"adding {own.name}")
            voters = await ask_voters(tools, target)
            if member := voters.member_of(pod):
                found.append(member)
            else:
                await note("")  # first, because the answer may be lost
                await change_members(
                    tools, attempt, voters, "add", own.name, "--learner", f"--peer-urls={own.peer_url}"
                )
            return bool(found)

        await wait_until(is_listed, f"adding {own.name}", tools=tools, seconds=ADD_SECONDS)
        if not found[0].learner or found[0].started or not is_own(found[0], pod, learners_of(attempt)):
            raise PreconditionFailed(f"somebody else has added member {found[0].id} for {pod}")
        await note(found[0].id)
        return found[0]

    async def _must_serve(self, target: RecoveryTarget, name: str, seconds: float) -> None:
        """etcd promotes a learner at 90% of the log; a learner answers, or refuses a login, only when in sync."""
        cluster, namespace = self._tools.cluster, target.user_cluster
        pod = await cluster.get(POD, name, namespace)
        if pod is not None and container_runs(pod, target.container):
            answer = await self._survivors.run(target, name, ENDPOINT_STATUS, seconds=ANSWER_SECONDS)
            if not answer.exit_code or NO_LOGIN in answer.stderr or denial_in(answer.stderr):
                return
        member = await collect_member(cluster, namespace, MemberEvidence(name, target.container, pod))
        if member.is_running and not member.container_status.get("restartCount"):
            raise NotYet(f"{name} does not answer yet: its etcd starts, or receives the snapshot")
        finding = why_not_started(member) or why_silent(member, now_of(cluster))
        found = describe_with_remedy(
            diagnose_member(finding, member, await read_stateful_set(self._tools, target))
        )
        raise (CannotStart if needs_a_person(finding, member, seconds) else NotYet)(found)

    async def _allow_scripts(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> None:
        """From now on the voter's container starts as the template says."""
        if addition_of(target).skips_scripts:
            command = ["bash", "-c", f'rm -f "$ETCD_DATA_DIR/{LEARNER_FILE}"']
            await attempt.check_before_change()
            answer = await self._tools.cluster.execute(
                target.user_cluster, pod, target.container, command, seconds=SHORT_SECONDS
            )
            attempt.settled()
            output_of(f"deleting {LEARNER_FILE} in {pod}", answer)

    async def _put_old_data_back(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> None:
        if not await has_claim(self._tools, target, pod):
            return
        if target.member(pod).is_exclusive:
            await keep_stopped(self._tools, attempt, target, pod)
        volume = await mount(self._tools, attempt, target, pod)
        if await volume.has_begun_to_switch():
            await keep_stopped(self._tools, attempt, target, pod)
            await attempt.check_before_change()
            await volume.exchange("old", "new")  # only a finished exchange can be reversed
            await volume.exchange("undone", "old")
            attempt.settled()

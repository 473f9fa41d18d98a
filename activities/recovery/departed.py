"""The activities that add members to an etcd which still has its quorum.

The volume of a departed replica is compared with the data of the remaining voters, and its pod is kept stopped. Its old
data is moved aside, and a learner starts on the volume in a learner Pod. The promotion and the hand-over follow.

A learner does not count for the quorum, so nothing that happens to its pod can cost the quorum. Every decision rests on
the leader's member list, never on the answer to a change.
"""

from contextlib import AsyncExitStack, suppress
from datetime import timedelta
from functools import partial

from temporalio import activity

from activities import RecoveryActivities
from replace_etcd.diagnosis.advice.outside_template import ASK_FOR_SECRET
from replace_etcd.diagnosis.evidence.unfinished_run import remedy_to_hand_over
from replace_etcd.diagnosis.observation.observe import read_objects
from replace_etcd.diagnosis.waiting import VotersOfQuorum
from replace_etcd.etcd.administration import as_pods
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.etcdctl import USER_LIST, belongs_to, denial_in, error_message
from replace_etcd.etcd.health import ClusterHealth, read_health
from replace_etcd.etcd.histories import compare
from replace_etcd.etcd.joining import find_member
from replace_etcd.etcd.learner import Learner
from replace_etcd.etcd.progress import Progress, wait_until
from replace_etcd.etcd.read_limit import read_limit
from replace_etcd.etcd.running_member import RunningMember
from replace_etcd.etcd.serving import read_serving
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.edits import stopped_pod
from replace_etcd.kubernetes.edits.headless_service import publish_all_pods, restore_headless_service
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.pods.utility_pod import DATA
from replace_etcd.kubernetes.record.fence import Attempt, fenced
from replace_etcd.membership.learner_pod import becomes_voter, hand_over
from replace_etcd.models import changed
from replace_etcd.models.declarations.recovery.addition import (
    ADD_LEARNER,
    CONFIRM_DEPARTED_DATA,
    EXAMINE_DEPARTED_DATA,
    HAND_OVER_ADDED_MEMBER,
    PROMOTE_LEARNER,
    RELEASE_DEPARTED_PODS,
    REMOVE_LEARNER,
    START_LEARNER,
    STOP_DEPARTED_PODS,
    VERIFY_ADDED_MEMBERS,
)
from replace_etcd.models.errors import (
    CommandFailed,
    NoProgress,
    NotStarted,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    RecordGone,
)
from replace_etcd.models.failure import Failure, as_line
from replace_etcd.models.in_words import counted
from replace_etcd.models.kept_data import KeptDirectory
from replace_etcd.models.plan import Check, Checked, Member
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
from replace_etcd.recovery.answers import ANSWER_SECONDS, read_stateful_set
from replace_etcd.recovery.equal_data import check_equal_data
from replace_etcd.recovery.members.operations import (
    ask_voters,
    change_members,
    examine_learners,
    has_claim,
    keep_stopped,
    new_member,
    recorded_learners,
    remove_leftovers,
)
from replace_etcd.recovery.members.plan import addition_of, check_data, needs_restore, with_comparison
from replace_etcd.recovery.members.verdicts import (
    left_by_rollback,
    must_be_own_learner,
    must_have_no_other_writes,
    problems_after_addition,
    second_of_two_voters,
)
from replace_etcd.recovery.planned_template import must_be_as_planned
from replace_etcd.recovery.restore.source import Reader
from replace_etcd.recovery.restore.witness import VolumeWitness
from replace_etcd.recovery.selection import without_addition
from replace_etcd.recovery.volumes.pod import recovery_pod_name
from replace_etcd.recovery.volumes.pods import ATTEMPTS, mount, with_few_attempts
from replace_etcd.recovery.volumes.scratch_etcd import delete_copies
from replace_etcd.recovery.volumes.volume import WAL_BYTES, MemberVolume, kept_by
from replace_etcd.runs.step import FIRST, MONTH, step
from replace_etcd.runtime.gather import gather
from replace_etcd.stored.addition_edits import undo_edits_of_addition

READY_SECONDS = 300.0


class RecoveryDepartedActivities(RecoveryActivities):
    """Steps that act on all pods without a voter."""

    @step(
        "examine the data of the members that have left",
        declaration=EXAMINE_DEPARTED_DATA,
        start_to_close_timeout=MONTH,
        retry_for=timedelta(hours=2),
        interruptible=True,
        only_reads=True,
    )
    async def examine_departed_data(self, input: RecoveryInput) -> TargetUpdated:
        """Compare each volume with the voters' data, and check that learners can join. It writes to no volume.

        If a volume has writes that the voters lack, the target loses its `addition`, and a restore examines both.
        """
        tools = self._tools
        addition = addition_of(input.target)
        async with with_few_attempts(), fenced(tools, input) as attempt:
            target, refusals = await self._with_right_to_administer(input.target)
            if refusals:
                return TargetUpdated(target=target, checks=refusals)
            members = [*map(target.member, addition.to_add)]
            pods = [member.pod for member in members if not (member.needs_volume or member.is_exclusive)]
            volumes = await gather(*(mount(tools, attempt, target, pod) for pod in pods))
            candidates = await gather(*(self._compare_with_voters(target, volume) for volume in volumes))
            revision = (await ask_voters(tools, target)).status.revision
            if needs_restore(addition, candidates):
                restore = without_addition(input.target)
                return TargetUpdated(target=restore, note="a volume has writes that the running members lack")
            target = target.with_members([volume.member for volume in volumes])
            target = changed(target, candidates=[*candidates], serving_revision=revision)
            data_check = check_data(target)
            voters = addition.voters
            health = await read_health(self._survivors, target, voters, listed_by=voters, with_data=False)
            if problems := [*filter(None, [health.why_silent]), *health.unanswered]:
                raise NotYet(Failure.of(*problems))
            objects = await read_objects(tools, await read_stateful_set(tools, target))
            target, learner_checks = await examine_learners(tools, objects, target, health)
            learner_checks += await check_equal_data(
                tools, target, voters, "the new members could copy wrong data"
            )
        return TargetUpdated(
            target=target, checks=[data_check, *learner_checks], note=f"the voters are at revision {revision}"
        )

    @step(
        lambda input: f"stop {', '.join(input.pods)}",
        declaration=STOP_DEPARTED_PODS,
        start_to_close_timeout=timedelta(seconds=400),
        schedule_to_close_timeout=timedelta(minutes=10),
        interruptible=True,
    )
    async def stop_departed_pods(self, input: PodsInput) -> StepResult:
        """Keep the pods stopped, so that no start script adds a voter or forms a cluster.

        Idempotent: a stopped pod stays stopped. A pod whose member has become a voter since the plan keeps running.
        """
        tools, target = self._tools, input.target
        async with fenced(tools, input) as attempt:
            # Record an empty mapping, which tells a rollback that this recovery has added no learner yet.
            if recorded_learners(attempt) is None:
                await attempt.write_down(learners={})
            await publish_all_pods(tools, attempt, target)
            pods = await remove_leftovers(tools, attempt, target, input.pods)
            await gather(*(keep_stopped(tools, attempt, target, pod) for pod in pods))
        return StepResult(note=", ".join(pods))

    @step(
        "check that no volume has newer data by now",
        declaration=CONFIRM_DEPARTED_DATA,
        start_to_close_timeout=MONTH,
        retry_for=timedelta(hours=2),
        interruptible=True,
        only_reads=True,
    )
    async def confirm_departed_data(self, input: RecoveryInput) -> StepResult:
        """Compare the data that has changed since the plan, or could not be mounted before. It writes to no volume."""
        tools, target, addition = self._tools, input.target, addition_of(input.target)
        if addition.trusts_voters:
            return StepResult(note="the request has chosen the voters' data")
        planned = {candidate.name: candidate.fingerprint for candidate in target.candidates}
        async with with_few_attempts(), fenced(tools, input) as attempt:
            voters = await ask_voters(tools, target)
            pods = [
                pod
                for pod in addition.departed
                if not voters.votes(pod) and await has_claim(tools, target, pod)
            ]
            volumes = await gather(*(mount(tools, attempt, target, pod) for pod in pods))
            written = [
                volume for volume in volumes if planned.get(volume.member.pod) != await volume.fingerprint()
            ]
            must_have_no_other_writes(
                await gather(*(self._compare_with_voters(target, volume) for volume in written))
            )
        note = f"{len(written)} of {counted(len(volumes), 'volume')} had changed and had to be read again"
        return StepResult(note=note)

    @step(
        "let the stopped pods start again",
        declaration=RELEASE_DEPARTED_PODS,
        start_to_close_timeout=timedelta(minutes=15),
        schedule_to_close_timeout=timedelta(minutes=30),
        restores=True,
        priority=FIRST,
    )
    async def release_departed_pods(self, input: RecoveryInput) -> LeftInPlace:
        """Hand over every member that has joined, release the other pods, and restore the Service.

        If the guard refuses a hand-over, that voter stays in its learner Pod, and the Service stays widened for it.
        Idempotent: only what still has our finalizer or our edit is changed.
        """
        tools = self._tools
        target = input.target
        left, staying = list[Failure](), list[Failure]()
        async with fenced(tools, input) as attempt:
            with suppress(PreconditionFailed):  # the StatefulSet was deleted
                left = await undo_edits_of_addition(tools, attempt, target)
            voters = (await read_serving(tools, target, seconds=ANSWER_SECONDS)).listed
            for pod in addition_of(target).departed:
                # A pod without a member is not created by us, because its start script may form a new cluster.
                try:
                    votes = any(belongs_to(voter, pod) for voter in voters)
                    await _hand_over(Learner(tools, attempt, target, pod), creates_pod=votes)
                except NoProgress as error:
                    remedy = remedy_to_hand_over(target.user_cluster, target.stateful_set)
                    staying.append(error.failure.with_remedies(remedy))
            if not staying:
                await restore_headless_service(tools, attempt, target)
        return LeftInPlace.of(*left, *staying, note=[*left, *staying], is_incomplete=bool(staying))

    async def _with_right_to_administer(self, target: RecoveryTarget) -> Checked[RecoveryTarget]:
        """Return the target with root's Secret only if the etcd pods may not administer etcd themselves."""
        pod, denial = addition_of(target).voters[0], ""
        for tried in (as_pods(target), *([target] if target.client_secret else [])):
            answer = await self._survivors.run(tried, pod, USER_LIST)
            if not denial_in(answer.stderr):
                output_of("etcdctl user list", answer)
                return Checked(tried, [])
            denial = error_message(answer.stderr)
        refusal = Check.refuse("authentication", f"etcdctl may not administer etcd: {denial}", ASK_FOR_SECRET)
        return Checked(target, [refusal])

    async def _compare_with_voters(self, target: RecoveryTarget, volume: MemberVolume) -> Candidate:
        await delete_copies(volume)
        async with AsyncExitStack() as stack:
            reader = Reader(target, self._tools.settings, stack)
            found = await reader.read_member(volume)
            # The voters are asked last, so that the volume cannot seem ahead of an outdated answer.
            voters = await ask_voters(self._tools, target)
            run = partial(self._survivors.run, target, voters.leader)
            limit = await read_limit(self._survivors, target, {voters.leader: voters.status})
            quorum = await RunningMember.of(
                voters.leader, voters.status, run, serves=True, limit=limit, members=voters.members
            )
            own = VolumeWitness(reader.files[found.name], volume)
            comparison = await compare(own, quorum)
        await delete_copies(volume)
        return with_comparison(found, comparison)


class RecoveryLearnerActivities(RecoveryActivities):
    """Steps that change the members of the running cluster."""

    @step(
        "add {pod} as a learner",
        declaration=ADD_LEARNER,
        start_to_close_timeout=timedelta(minutes=10),
        schedule_to_close_timeout=timedelta(minutes=15),
        interruptible=True,
    )
    async def add_learner(self, input: LearnerInput) -> LeftInPlace:
        """Move the old data aside while the pod is kept stopped, and add the learner.

        Idempotent: a learner of an earlier attempt is reused, and files on the volume show the move's progress.
        """
        tools, target, name = self._tools, input.target, input.pod
        async with with_few_attempts(), fenced(tools, input) as attempt:
            is_kept_stopped = stopped_pod.is_kept_stopped(
                await tools.cluster.get(POD, name, target.user_cluster)
            )
            if not is_kept_stopped and await remove_leftovers(tools, attempt, target, [name]):
                await keep_stopped(tools, attempt, target, name)
            if (voters := await ask_voters(tools, target)).votes(name):
                return LeftInPlace(note=f"{name} has become a voter meanwhile")
            volume = await mount(tools, attempt, target, name)
            await volume.must_have_room(DATA, voters.status.db_size + WAL_BYTES)
            copy = await volume.keep_other_files(await read_stateful_set(tools, target))
            learner = await self._add(attempt, target, name)
            if not stopped_pod.is_kept_stopped(await tools.cluster.get(POD, name, target.user_cluster)):
                raise NotYet(f"somebody has let pod {name} start again")
            await attempt.check_before_change()
            await volume.set_data_aside()
            attempt.settled()
            kept = await volume.kept_in("old")
            mounting = recovery_pod_name(target.member(name), tools.settings)
            if found := await tools.cluster.get(POD, mounting, target.user_cluster):
                # Delete the recovery Pod, because the learner Pod needs the claim, which may be ReadWriteOncePod.
                await lifecycle.delete(tools, attempt, found, grace=0)
        return LeftInPlace(note=as_line(f"learner {learner.id}", copy), kept=kept)

    @step(
        "start the learner of {pod} in a Pod of ours",
        declaration=START_LEARNER,
        start_to_close_timeout=timedelta(seconds=400),
        schedule_to_close_timeout=timedelta(minutes=10),
        interruptible=True,
    )
    async def start_learner(self, input: LearnerInput) -> StepResult:
        """Create the learner Pod. Idempotent: the Pod has a fixed name."""
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            tools, target, pod = self._tools, input.target, input.pod
            voters = await ask_voters(tools, target)
            if (new := voters.member_of(pod)) is None:
                raise NoProgress(f"the learner of {pod} was removed")
            learner = Learner(tools, attempt, target, pod, target.member(pod).name)
            own = await learner.own_pod(must_be_as_planned(await read_stateful_set(tools, target), target))
            has_scripts = addition_of(target).skips_scripts
            return StepResult(note=await learner.start(own, new, voters.members, has_scripts=has_scripts))

    @step(
        "promote the learner of {pod} when in sync",
        declaration=PROMOTE_LEARNER,
        start_to_close_timeout=MONTH,
        schedule_to_close_timeout=MONTH,
        waits=True,
        interruptible=True,
    )
    async def promote_learner(self, input: PromotionInput) -> StepResult:
        """Wait until the learner serves clients, and promote it. Idempotent: a voter is not promoted again."""
        tools, target, name = self._tools, input.target, input.pod
        async with fenced(tools, input) as attempt:
            learner = Learner(tools, attempt, target, name, target.member(name).name)
            own = await learner.own_pod(await read_stateful_set(tools, target))
            find = partial(new_member, tools, attempt, target, name)
            reached = becomes_voter(learner, own, find, has_scripts=addition_of(target).skips_scripts)
            await wait_until(
                reached,
                f"the learner of {name}",
                tools=tools,
                seconds=input.patience_seconds + tools.seconds_to_read(target.user_cluster),
            )
        return StepResult(note=f"{name} is a voter")

    @step(
        "hand over to the StatefulSet's pod {pod}",
        declaration=HAND_OVER_ADDED_MEMBER,
        start_to_close_timeout=MONTH,
        retry_for=timedelta(seconds=4 * READY_SECONDS),
        waits=True,
    )
    async def hand_over_added_member(self, input: LearnerInput) -> StepResult:
        """Move the new voter from the learner Pod into its own pod. Idempotent: a voter in that pod stays."""
        async with fenced(self._tools, input) as attempt:
            await _hand_over(Learner(self._tools, attempt, input.target, input.pod))
        return StepResult()

    @step(
        "verify the members",
        declaration=VERIFY_ADDED_MEMBERS,
        start_to_close_timeout=MONTH,
        retry_for=timedelta(seconds=3 * READY_SECONDS),
        waits=True,
        interruptible=True,
        only_reads=True,
    )
    async def verify_added_members(self, input: RecoveryInput) -> Verified:
        """Wait until each added member is a Ready, healthy voter of a quorum with the same data. It changes nothing."""
        tools, target, added = self._tools, input.target, addition_of(input.target).departed
        voters = VotersOfQuorum(tools, target, added)
        health = ClusterHealth({})

        async def is_whole(progress: Progress) -> bool:
            nonlocal health
            if not await voters.reached(progress):
                return False
            found = await pods_of(tools, await read_stateful_set(tools, target))
            if waiting := sorted({*added} - {pod.name for pod in found if pod.is_ready}):
                raise NotYet(f"not Ready: {', '.join(waiting)}")
            pods = [pod for pod in target.member_pods if pod not in voters.etcd.failed]
            health = await read_health(self._survivors, target, pods, listed_by=pods)
            problems = problems_after_addition(health, pods, len(target.members))
            progress.report(Failure.of(*problems))
            return not problems

        async with fenced(tools, input, changes=False):
            await wait_until(
                is_whole,
                "the members",
                tools=tools,
                seconds=READY_SECONDS + tools.seconds_to_read(target.user_cluster),
            )
        note = f"{counted(len(health.statuses), 'voter')}, {health.comparison}, no alarm"
        return Verified.of(
            members=health.members, note=note, etcd=voters.etcd if voters.etcd.failed else None
        )

    @step(
        "remove the learner, and put its old data back",
        declaration=REMOVE_LEARNER,
        start_to_close_timeout=timedelta(minutes=10),
        restores=True,
        priority=FIRST,
    )
    async def remove_learner(self, input: RecoveryInput) -> LeftInPlace:
        """Undo `add_learner` for a member that is no voter. Idempotent: marker files show each volume's state.

        A member that somebody else has added stays, and so do its pod and its data. The second of two voters is
        removed too, because etcd would have no quorum while that voter moved into its own pod. Silent voters, or a
        volume that cannot be mounted, do not block the rollback, because a restore may be needed next.
        """
        tools, target, departed = self._tools, input.target, addition_of(input.target).departed
        place = kept_by(target, "POD", "old").path
        put_back: list[KeptDirectory] = []
        try:
            async with fenced(tools, input) as attempt:
                await self._remove_second_voter(attempt, target)
                pods = await remove_leftovers(
                    tools, attempt, target, departed, only=recorded_learners(attempt)
                )
                for pod in pods:
                    await Learner(tools, attempt, target, pod).delete()
                    await self._put_old_data_back(attempt, target, pod)
                    put_back.append(kept_by(target, pod, "old"))
                listed = [pod for pod in departed if pod not in pods]
                voting = [*filter((await ask_voters(tools, target)).votes, listed)] if listed else []
        except (CommandFailed, NoProgress, NotStarted, NotYet, PreconditionFailed) as error:
            is_final = isinstance(error, NoProgress) or activity.info().attempt >= ATTEMPTS
            if isinstance(error, RecordGone) or not is_final:
                raise
            stays = f"a learner may be listed, and its pod's old data may be in {place}"
            return LeftInPlace.of(error.failure.prefixed(stays), no_longer_kept=put_back)
        left = left_by_rollback(listed, voting, place)
        return LeftInPlace.of(*left, note=", ".join(pods), no_longer_kept=put_back)

    async def _remove_second_voter(self, attempt: Attempt, target: RecoveryTarget) -> None:
        """Remove the second of two voters, but only while that voter is still in its learner Pod."""
        voters = await ask_voters(self._tools, target)
        if second := second_of_two_voters(addition_of(target), voters):
            pod, member = second
            if await Learner(self._tools, attempt, target, pod).find():
                await change_members(self._tools, attempt, voters, "remove", member.id)

    async def _add(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> Member:
        """Add a learner, and note it in the record, because a rollback removes only the learners of this recovery."""

        async def note(member_id: str = "") -> None:
            learners = recorded_learners(attempt) or {}
            if learners.get(pod) != member_id:
                await attempt.write_down(learners=learners | {pod: member_id})

        async def read() -> tuple[Member | None, list[Member]]:
            voters = await ask_voters(self._tools, target)
            return voters.member_of(pod), voters.members

        new = await new_member(self._tools, attempt, target, pod)
        try:
            # `note` runs before the command is sent, because the answer may be lost.
            added = await new.add(read, note, as_learner=True)
        except OutcomeUnknown as error:
            if activity.info().attempt < ATTEMPTS:
                raise
            raise NoProgress(error.failure) from error
        found = find_member(added.members, added.member_id)
        must_be_own_learner(found, pod, recorded_learners(attempt))
        await note(found.id)
        return found

    async def _put_old_data_back(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> None:
        """Reverse the move of a pod's old data, if that move has begun. The pod has no member."""
        if not await has_claim(self._tools, target, pod):
            return
        if target.member(pod).is_exclusive:
            await keep_stopped(self._tools, attempt, target, pod)
        volume = await mount(self._tools, attempt, target, pod)
        if await volume.has_begun_to_switch():
            await keep_stopped(self._tools, attempt, target, pod)
            await attempt.check_before_change()
            # Finish the first exchange, because only a finished exchange can be reversed by the second.
            await volume.exchange("old", "new")
            await volume.exchange("undone", "old")
            attempt.settled()


async def _hand_over(learner: Learner, *, creates_pod: bool = True) -> None:
    """Move the voter into its own pod. If the guard refuses, fail without retries: a restore may be needed next."""
    seconds = READY_SECONDS + learner.tools.seconds_to_read(learner.target.user_cluster)
    try:
        await hand_over(learner, seconds=seconds, creates_pod=creates_pod)
    except NotYet as error:
        if await learner.runs():
            raise NoProgress(error.failure) from error
        raise

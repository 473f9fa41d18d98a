"""Lets one departed pod join as a learner, promotes the learner, and takes back a learner that was not promoted.

A learner does not count for the quorum, so the voters keep theirs whatever happens to its pod. Every decision rests on
the leader's member list, never on the answer to a change.
"""

import posixpath
import time
from functools import partial

from temporalio import activity

from activities import RecoveryActivities
from replace_etcd.cluster import POD, Object
from replace_etcd.diagnosis.judge import diagnose_member
from replace_etcd.diagnosis.pod import why_not_started
from replace_etcd.diagnosis.process import why_silent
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
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS
from replace_etcd.etcd.health import read_health
from replace_etcd.etcd.progress import Progress, wait_until
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.kubernetes.edits import departed_pods
from replace_etcd.kubernetes.edits.departed_pods import LEARNER_FILE
from replace_etcd.kubernetes.edits.patches import guarded_patch
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.pods.utility_pod import DATA
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.kubernetes.waits import wait_for
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.recovery_steps import LearnerInput, PromotionInput, RecoveryInput, Verified
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.observation.replica import collect_member, now_of
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery import first_log
from replace_etcd.recovery.addition import addition_of
from replace_etcd.recovery.answers import ANSWER_SECONDS, read_stateful_set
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
from replace_etcd.recovery.pod import recovery_pod_name
from replace_etcd.recovery.pods import delete_pod, mount
from replace_etcd.recovery.retries import ATTEMPTS, with_few_attempts
from replace_etcd.recovery.volume import (
    FINISH,
    SHORT_SECONDS,
    WAL_BYTES,
    MemberVolume,
    directory_of,
    how_to_delete,
)
from replace_etcd.step import FIRST, MONTH, report_progress, step

ADD_SECONDS = 60.0
READY_SECONDS = 300.0
NO_LOGIN = "rpc not supported for learner"
# $1 the new directory, $2 the member ID for start scripts, $3 the log in it, $4 the log's bytes, $5 a file or nothing.
FIRST_DATA = r"""
set -- "$work/$1" "$2" "$3" "$4" "$5"
mkdir -p "$1/member/snap" "$1/${3%/*}"
printf "$4" >"$1/$3"
[ -z "$5" ] || : >"$1/$5"
"""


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
                await _write_first_data(volume, target, learner, attempt.token)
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


async def _write_first_data(
    volume: MemberVolume, target: RecoveryTarget, learner: Member, attempt: str
) -> None:
    addition = addition_of(target)
    log = "".join(f"\\{byte:03o}" for byte in first_log.first_log(learner.id, addition.cluster_id))
    await volume.shell(
        "writing the learner's first log",
        FIRST_DATA + FINISH,
        f"partial-{attempt}",
        learner.id if target.has_start_scripts else "",
        posixpath.join("log" if volume.member.log_path else "member/wal", first_log.FILE),
        log,
        LEARNER_FILE if addition.skips_scripts else "",
    )

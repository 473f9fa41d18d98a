"""The activities that give root the password of the Secret. They change no key, and restore nothing.

etcd stores root's password in its data, and a container keeps the password with which it has started, so both can
differ from the Secret. The examination tries the logins from a recovery Pod, which reads the Secret anew. The password
is then set `through` a pod that can still log in. If there is none, etcd is stopped in the `stopped` pods, and the
`maintained` members run in *maintenance Pods*, in which root logs in with a one-time certificate.

A chart's preStop hook leaves a *marker* on the volume, which says that the member was removed. The start script would
then delete the data, so the marker is deleted before a stopped member starts again.
"""

from collections.abc import AsyncIterator, Collection
from dataclasses import replace
from datetime import timedelta

from activities import RecoveryActivities
from replace_etcd.diagnosis.changes.safe_start import pods_with_option
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.access import ReachedBy, try_other_accesses
from replace_etcd.diagnosis.observation.files import with_hooks
from replace_etcd.diagnosis.observation.observe import observe, read_objects, with_unfinished_replacement
from replace_etcd.diagnosis.observation.value import Observation
from replace_etcd.diagnosis.waiting import EtcdWatch
from replace_etcd.etcd.client import EtcdClient, output_of
from replace_etcd.etcd.etcdctl import MEMBER_LIST, etcdctl, parse_members
from replace_etcd.etcd.health import read_statuses
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.edits.headless_service import publish_all_pods
from replace_etcd.kubernetes.edits.scale import with_size
from replace_etcd.kubernetes.objects import NotFound
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.record.fence import Attempt, fenced
from replace_etcd.membership.planned_stops import check_successors
from replace_etcd.membership.refused_pods import Refusals
from replace_etcd.membership.stop_guard import stop_in_pod
from replace_etcd.models import changed
from replace_etcd.models.declarations.recovery.password import (
    DELETE_REMOVAL_MARKERS,
    EXAMINE_PASSWORD,
    RESTART_WITH_PASSWORD,
    SET_ROOT_PASSWORD,
    VERIFY_PASSWORD,
)
from replace_etcd.models.errors import CommandFailed, NoProgress, PreconditionFailed, RecordGone
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Check, Checked, any_refusal
from replace_etcd.models.recovery import RecoveryRequest, RecoveryTarget
from replace_etcd.models.recovery_steps import ExaminationInput, RecoveryInput, TargetUpdated
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.recovery.answers import ANSWER_SECONDS, read_stateful_set
from replace_etcd.recovery.need import check_next_action
from replace_etcd.recovery.password.logins import RunningMembers, try_on_copy
from replace_etcd.recovery.password.maintenance import (
    first_with_quorum,
    peer_volumes,
    start_maintenance_pod,
)
from replace_etcd.recovery.password.plan import (
    CHECK,
    change_of,
    check_change,
    choose_change,
    plan_restart,
    refuse_maintenance,
    refuse_password,
    refuse_restart,
)
from replace_etcd.recovery.password.verdicts import (
    Logins,
    foreign_peers,
    majority_rejects,
    must_be_accepted,
    must_be_own_cluster,
    needs_copies,
    pods_to_restart,
    pods_with,
    result_of_change,
)
from replace_etcd.recovery.planned_template import with_planned_template
from replace_etcd.recovery.repair.plan import UNEXAMINED, only_root_can_tell, with_repair
from replace_etcd.recovery.selection import without_password_change
from replace_etcd.recovery.target import with_admitted_stop
from replace_etcd.recovery.volumes import in_place
from replace_etcd.recovery.volumes.files import read_databases
from replace_etcd.recovery.volumes.pod import LABEL
from replace_etcd.recovery.volumes.pods import CannotMount, mount, with_few_attempts
from replace_etcd.recovery.volumes.root_password import (
    LOGIN_SECONDS,
    PASSWD,
    Login,
    objection_to_password,
    read_password,
    with_login,
)
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.runs.step import FIRST, MONTH, report_progress, step
from replace_etcd.runtime.gather import gather
from replace_etcd.runtime.polling import polls

START_SECONDS = 360.0
"""Longer than the kubelet's longest back-off."""
PAUSE_SECONDS = 1.0
WORKS_ALREADY = "the password works already"


class _PasswordActivities(RecoveryActivities):
    async def _read_objects(self, target: RecoveryTarget) -> Observation:
        """Return the objects of every member, also while the StatefulSet is scaled to 0."""
        at_full_size = with_size(await read_stateful_set(self._tools, target), target.voters)
        return replace(await read_objects(self._tools, at_full_size), etcdctl=target.etcdctl)


class RecoveryPasswordPlanActivities(_PasswordActivities):
    """The step that tries the Secret's password."""

    @step(
        "try root's password",
        declaration=EXAMINE_PASSWORD,
        start_to_close_timeout=MONTH,
        retry_for=timedelta(hours=2),
        interruptible=True,
        only_reads=True,
    )
    async def examine_password(self, input: ExaminationInput) -> TargetUpdated:
        """Try the password at the members, or else on copies of their data, and choose how to set it.

        Unless a majority rejects the password, the target loses its `password_change`, or the plan is refused.
        Nothing is changed in etcd or on a volume.
        """
        target = input.target
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            objects = await self._read_objects(target)
            running = [
                member.name for member in objects.members if member.is_running and member.name in input.pods
            ]
            objects = await with_hooks(self._tools.cluster, objects, running)
            volumes = await self._mount(attempt, target, (running or input.pods)[:1])
            logins = Logins({}, {})
            if volumes:
                logins = await RunningMembers(self._tools, target).try_all(volumes[0], running)
            # There is an objection unless the recovery Pod has exactly one usable password.
            objection = await objection_to_password(volumes[0]) if volumes else None
            if not objection and needs_copies(logins, target.voters):
                others = [pod for pod in input.pods if pod not in logins.rejecting]
                volumes = await self._mount(attempt, target, others) or volumes
                report_progress("trying the password on a copy of each member's data")
                readable = [volume for volume in volumes if volume.has_data and volume.name in others]
                answers = await gather(*map(try_on_copy, readable))
                logins = replace(
                    logins, of_copies=dict(zip((member.name for member in readable), answers, strict=True))
                )
            target = target.with_members([volume.member for volume in volumes])
            if objection and (change_of(target).is_denied or logins.rejecting):
                checks = [refuse_password(change_of(target), objection)]
            else:
                target, checks = await self._choose_procedure(target, input.request, objects, logins, volumes)
        rejecting = ", ".join(logins.rejecting)
        note = f"rejected by {rejecting}" if rejecting else "no member rejects it"
        return TargetUpdated(target=target, checks=checks, note=note)

    async def _mount(self, attempt: Attempt, target: RecoveryTarget, pods: list[str]) -> list[MemberVolume]:
        """Return the volumes that can be mounted. The examination for a restore reports any other volume."""

        async def mounted(pod: str) -> MemberVolume | None:
            try:
                return await mount(self._tools, attempt, target, pod, before_stop=True)
            except CannotMount:
                return None

        return [volume for volume in await gather(*map(mounted, pods)) if volume]

    async def _choose_procedure(
        self,
        target: RecoveryTarget,
        request: RecoveryRequest,
        objects: Observation,
        logins: Logins,
        volumes: list[MemberVolume],
    ) -> Checked[RecoveryTarget]:
        change = change_of(target)
        # etcd has the Secret's password already, and these pods have started with an earlier one.
        if stale := pods_to_restart(logins, target.voters):
            restart = plan_restart(change, objects, stale)
            target, template_checks = with_planned_template(with_repair(target, restart), objects)
            if refusal := refuse_restart(restart, objects):
                return Checked(target, [refusal])
            checks = [Check.warn(CHECK, restart.sentence), *template_checks]
            return Checked(target, [*checks, *await check_successors(self._tools, target)])
        if not majority_rejects(logins, target.voters):
            accepting = pods_with(logins.of_secret, Login.ACCEPTED)
            works = [Check.ok(CHECK, f"the password of {change.source} works")] if accepting else []
            return await self._without_change(target, request, objects, works)
        read = await gather(*(read_databases(volume) for volume in volumes if volume.has_data))
        listed = [url for files, _ in read for database in files.databases[:1] for url in database.peer_urls]
        # The volume may be a copy from another etcd, to which Raft would carry the new password.
        if foreign := foreign_peers(objects.stateful_set, target, listed):
            evidence = (
                f"it is not set through these members, whose data lists other peers: {', '.join(foreign)}"
            )
            return await self._without_change(target, request, objects, [Check.warn(CHECK, evidence)])
        return await self._with_change(target, objects, logins)

    async def _with_change(
        self, target: RecoveryTarget, objects: Observation, logins: Logins
    ) -> Checked[RecoveryTarget]:
        """Choose how to set the password, after a dry run has shown whether etcd can be stopped inside its pod."""
        stopping, stop_checks = await with_admitted_stop(
            self._tools, objects, changed(target, keeps_pods=True)
        )
        # With `ETCD_DISASTER_RECOVERY` on ("the option"), a container that starts without healthy peers deletes data.
        can_stop_in_place = not (any_refusal(stop_checks) or pods_with_option(objects))
        change = choose_change(target, objects.container, logins, can_stop_in_place=can_stop_in_place)
        try:
            for pod in change.maintained:
                # Called only for its error: a maintenance Pod has to mount the member's peer certificates.
                peer_volumes(objects, target.member(pod))
        except NotFound as error:
            return Checked(target, [refuse_maintenance(change, str(error))])
        target = changed(target, password_change=change, stop_suffix=stopping.stop_suffix, clients=[])
        return Checked(target, [*check_change(target, logins), *await check_successors(self._tools, target)])

    async def _without_change(
        self, target: RecoveryTarget, request: RecoveryRequest, objects: Observation, found: list[Check]
    ) -> Checked[RecoveryTarget]:
        """Continue the plan without a password change: as a restore, or as a repair that only root can derive.

        This makes the checks that the plan has postponed. If one refuses, the target stays a password change, so that
        no other procedure is examined.
        """
        observed = await observe(self._tools, objects)
        diagnosis = assess(await with_unfinished_replacement(self._tools, observed))
        if only_root_can_tell(observed, diagnosis):
            return Checked(with_repair(target, UNEXAMINED), found)
        checks = [*found, *check_next_action(request, observed, diagnosis)]
        return Checked(target if any_refusal(checks) else without_password_change(target), checks)


class RecoveryPasswordActivities(_PasswordActivities):
    """The steps that set the password, and that bring the pods up to date."""

    @step(
        "set root's password",
        declaration=SET_ROOT_PASSWORD,
        start_to_close_timeout=MONTH,
        retry_for=timedelta(minutes=20),
    )
    async def set_root_password(self, input: RecoveryInput) -> StepResult:
        """Set the password, and log in with it. Idempotent: a password that works is not set again."""
        target = input.target
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            objects = await self._read_objects(target)
            if change_of(target).through:
                return StepResult(note=await self._set_in_own_pod(attempt, target, objects))
            return StepResult(note=await self._set_in_maintenance_pod(attempt, target, objects))

    @step(
        "delete the markers of preStop hooks",
        declaration=DELETE_REMOVAL_MARKERS,
        start_to_close_timeout=timedelta(minutes=5),
        restores=True,
        priority=FIRST,
    )
    async def delete_removal_markers(self, input: RecoveryInput) -> LeftInPlace:
        """Keep the start scripts from deleting the data of a stopped member. Idempotent: no marker, no change."""
        target = input.target
        async with fenced(self._tools, input) as attempt:
            left = await gather(
                *(self._delete_marker(attempt, target, pod) for pod in change_of(target).stopped)
            )
        return LeftInPlace.of(*filter(None, left))

    @step(
        "restart the pods that have the old password",
        declaration=RESTART_WITH_PASSWORD,
        start_to_close_timeout=timedelta(hours=1),
        restores=True,
        priority=FIRST,
    )
    async def restart_with_password(self, input: RecoveryInput) -> LeftInPlace:
        """Restart etcd's container in one pod after the other, so that it reads the Secret again.

        A rollback does the same, because it cannot take the password back. Idempotent: a pod that can log in stays.
        """
        target = input.target
        members = RunningMembers(self._tools, target)
        restarted = list[str]()
        left = list[Failure | None]()
        async with fenced(self._tools, input) as attempt:
            for pod in change_of(target).restarted:
                is_stopped = await in_place.is_stopped(self._tools, target, pod)
                if not is_stopped and (await members.try_own([pod]))[pod] is not Login.REJECTED:
                    continue
                try:
                    await stop_in_pod(self._tools, attempt, target, target.member(pod))
                # If the quorum cannot spare this member, it cannot spare the next either.
                except NoProgress as error:
                    left.append(error.failure.prefixed(f"{pod} still has the old password"))
                    break
                left.append(await self._start_again(attempt, target, pod))
                restarted.append(pod)
        return LeftInPlace.of(
            *filter(None, left),
            note=", ".join(restarted) or "there is none",
            is_idle=not (restarted or any(left)),
        )

    @step(
        "verify the logins of the pods",
        declaration=VERIFY_PASSWORD,
        start_to_close_timeout=MONTH,
        retry_for=timedelta(seconds=3 * START_SECONDS),
        waits=True,
        only_reads=True,
    )
    async def verify_password(self, input: RecoveryInput) -> LeftInPlace:
        """Wait until the members that have rejected the password serve again, and try each pod's login. Read-only."""
        target = input.target
        async with fenced(self._tools, input):
            logins = await self._until_answered(target, change_of(target).rejected_by)
        return result_of_change(logins, target.voters, target.user_cluster)

    async def _set_in_own_pod(self, attempt: Attempt, target: RecoveryTarget, objects: Observation) -> str:
        """Set the password through a pod that is still root, and return the step's note.

        The old password stays in its pod, and the new password passes through this worker's memory.
        """
        change = change_of(target)
        pod, access = change.through, change.access
        assert access is not None  # noqa: S101 - it is set together with the pod
        members = RunningMembers(self._tools, target)
        recovery_pod = await mount(self._tools, attempt, target, pod, before_stop=True)
        if await members.try_secret(recovery_pod, pod) is Login.ACCEPTED:
            return WORKS_ALREADY
        place = ReachedBy(target.user_cluster, target.container, access)
        must_be_own_cluster(
            objects.stateful_set, target, await EtcdClient(self._tools).members_by(place, pod)
        )
        line = await read_password(recovery_pod)

        async def password() -> AsyncIterator[bytes]:
            yield line

        command = etcdctl(
            with_login(PASSWD, access), access, endpoint=access.endpoint_in(pod), seconds=LOGIN_SECONDS
        )
        await attempt.check_before_change()
        answer = await self._tools.cluster.feed(
            target.user_cluster, pod, target.container, command, password(), seconds=3 * LOGIN_SECONDS
        )
        output_of("etcdctl user passwd", answer)
        attempt.settled()
        must_be_accepted(await members.try_secret(recovery_pod, pod))
        return f"through {pod}"

    async def _set_in_maintenance_pod(
        self, attempt: Attempt, target: RecoveryTarget, objects: Observation
    ) -> str:
        """Set the password through the stopped members, and return the step's note.

        etcd in a maintenance Pod stops only when that Pod is deleted, so each attempt creates new Pods.
        """
        tools = self._tools
        await self._delete_pods(attempt, target)
        await publish_all_pods(tools, attempt, target)
        pods = change_of(target).maintained
        members = await gather(*(start_maintenance_pod(tools, attempt, objects, target, pod) for pod in pods))
        await attempt.check_before_change()
        async with first_with_quorum(members) as member:
            attempt.settled()
            note = WORKS_ALREADY
            if await member.try_password() is not Login.ACCEPTED:
                must_be_own_cluster(
                    objects.stateful_set, target, parse_members(await member.etcdctl(*MEMBER_LIST))
                )
                await attempt.check_before_change()
                await member.set_password()
                attempt.settled()
                must_be_accepted(await member.try_password())
                note = f"through {member.volume.name}"
        await self._delete_pods(attempt, target)
        return note

    async def _delete_pods(self, attempt: Attempt, target: RecoveryTarget) -> None:
        """Delete our Pods, and wait for the kubelet, so that no etcd of ours has a volume open afterwards."""
        labels = f"{LABEL}={target.stateful_set}"
        pods = await self._tools.cluster.find(POD, target.user_cluster, labels=labels)
        await gather(*(lifecycle.delete(self._tools, attempt, pod) for pod in pods))

    async def _start_again(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> Failure | None:
        """Start a stopped member, and wait for its answer. Return why its marker may be left."""
        left = await self._delete_marker(attempt, target, pod)
        await in_place.start(self._tools, attempt, target)
        await self._until_answered(target, [pod])
        return left

    async def _delete_marker(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> Failure | None:
        """Delete the pod's marker. Return a failure instead of raising it, so that a rollback is not blocked."""
        if not change_of(target).leaves_marker or target.member(pod).needs_volume:
            return None
        try:
            volume = await mount(self._tools, attempt, target, pod)
            await attempt.check_before_change()
            await volume.delete_false_marker()
        except RecordGone:
            raise
        except (CommandFailed, NoProgress, PreconditionFailed) as error:
            return error.failure.prefixed(
                f"the marker of the preStop hook may be left on the volume of {pod}"
            )
        attempt.settled()
        return None

    async def _until_answered(self, target: RecoveryTarget, pods: Collection[str]) -> dict[str, Login]:
        """Wait until each pod answers its own login, cannot be created, or the time is up. Return the answers."""
        refusals, watch = Refusals(), EtcdWatch(self._tools, target)
        seconds = START_SECONDS + self._tools.seconds_to_read(target.user_cluster)
        async for report in polls(seconds, PAUSE_SECONDS, report_progress):
            objects = await self._read_objects(target)
            running = [pod for pod in pods if objects.member(pod).is_running]
            # Find the options of etcdctl again, because the plan may have chosen them while no member was running.
            health = await read_statuses(
                self._survivors, ReachedBy.of(objects), running, seconds=ANSWER_SECONDS
            )
            asked = await try_other_accesses(self._tools, objects.with_answers(health), ANSWER_SECONDS)
            target = changed(target, etcdctl=asked.etcdctl)
            answers = await RunningMembers(self._tools, target).try_own(running)
            logins = dict.fromkeys(pods, Login.UNANSWERED) | answers
            waiting = pods_with(logins, Login.UNANSWERED)
            await refusals.observe(self._tools, objects.stateful_set, objects.pods, waiting)
            if {*waiting} <= {*refusals.lasting}:
                break
            report(await watch.describe(f"waiting until etcd serves in {', '.join(waiting)}"))
        return logins

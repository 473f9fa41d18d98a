"""Step 5 of the runbook, and what it omits: remove the member, add it back, wait until it is a healthy voter.

Everything is decided by member lists that all survivors confirm, before and after; never by an exit code or
the text of an error. `remove_member` is the point of no return.
"""

from functools import partial

from temporalio import activity

from replace_etcd.cluster import POD, STATEFUL_SET
from replace_etcd.diagnosis.waiting import naming_the_obstacle
from replace_etcd.errors import (
    NotSent,
    NotStarted,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    RemovalDidNotStart,
    ReplacementError,
    Unreachable,
)
from replace_etcd.etcd import removal
from replace_etcd.etcd.client import EtcdClient, output_of
from replace_etcd.etcd.command_results import CommandOutcome, answer_of
from replace_etcd.etcd.etcdctl import CORRUPT
from replace_etcd.etcd.joining import (
    add_until_listed,
    promote,
    promote_when_it_answers,
    serving_members,
    wait_for_image,
    watch_new_pod,
)
from replace_etcd.etcd.keyspace import hash_difference
from replace_etcd.etcd.progress import Progress, wait_until
from replace_etcd.etcd.removal import SentRemoval, is_listed
from replace_etcd.etcd.survivors import GONE_PROBE_SECONDS, Survivors, container_runs, pods_of_survivors
from replace_etcd.kubernetes.edits.cordon import release_node
from replace_etcd.kubernetes.edits.flag_copy import keep_copy
from replace_etcd.kubernetes.edits.stateful_set import flag_in_pod, stateful_set_name
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.phase import BEFORE_THE_REMOVAL, PAST_THE_REMOVAL, Phase
from replace_etcd.models.plan import Member, ReplacementTarget
from replace_etcd.models.record import Record
from replace_etcd.models.steps import (
    EarlierChanges,
    MemberAdded,
    MemberRemoved,
    MembersSeen,
    NewMemberInput,
    RemovalSettled,
    StepInput,
    StepResult,
)
from replace_etcd.preflight.recheck import Moment, recheck_before_change
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.template_guard import edit_is_undone, guarded_edit
from replace_etcd.runtime.gather import gather
from replace_etcd.step import FIRST, MONTH, report_progress, step
from replace_etcd.toolbox import Toolbox


class EtcdMemberActivities:
    """Steps that change the membership, and those that wait for it."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._etcd = EtcdClient(tools)
        self._survivors = Survivors(tools)

    @step(attempt=120, total=400)
    async def remove_member(self, input: StepInput) -> MemberRemoved:
        """Remove the pinned id, a literal; done where no survivor lists it.

        Until the command is sent, anything that is not as in the plan is `RemovalDidNotStart`: there is still a way
        back. Before it is sent, the record says `removing`; from then on only a list that all survivors confirm
        decides. Before it is sent again, everything is checked again; what has changed is `OutcomeUnknown` then.
        """
        target, attempt = input.target, Attempt(self._tools, input)
        try:
            record = await (attempt.begin_or_defer() if _is_the_first(input) else attempt.begin())
        except PreconditionFailed as error:  # the record is gone, and with it any sign of an earlier attempt
            raise _not_removed(error, may_be_sent=not _is_the_first(input)) from error
        is_sent = record is not None and record.furthest is Phase.REMOVING
        checked = None
        if _is_the_first(input) and not is_sent:  # the checks read the member lists, too
            checked = await answer_of(partial(self._must_be_safe, target, attempt))
        if checked is None or checked.error is not None:
            members = await self._survivors.members(target)
            if not is_listed(members, target.member_id):
                if not target.joining.workflow_adds_member and not is_sent:
                    await self._must_not_be_replaced(members, target, attempt)
                return await self._accept_removal(members, target, attempt)
        may_be_sent, alarm_stands = await self._check_before_removal(target, attempt, record, checked)
        await self._send_removal(target, attempt, sent_before=may_be_sent)
        members = await removal.wait_until_applied(self._survivors, target)
        await attempt.end_with_result()
        note = f"member {target.member_id} ({target.member_name})"
        return MemberRemoved(members=members, note=note, alarm_stands=alarm_stands)

    async def _accept_removal(
        self, members: list[Member], target: ReplacementTarget, attempt: Attempt
    ) -> MemberRemoved:
        """The member is removed, whoever did it: from here on there is no way back."""
        await attempt.check_before_change(Phase.REMOVING)
        await attempt.end()
        removal.must_have_no_successor(members, target)
        alarms = await self._survivors.alarms(target)
        return MemberRemoved(members=members, note="no survivor lists it", alarm_stands=bool(alarms))

    async def _must_not_be_replaced(
        self, members: list[Member], target: ReplacementTarget, attempt: Attempt
    ) -> None:
        """The image may have replaced its member right before the eviction: then the way back lets it go on."""
        try:
            removal.must_have_no_successor(members, target)
        except PreconditionFailed as error:
            await attempt.end()
            raise RemovalDidNotStart(f"the image has replaced its member by itself: {error}") from error

    async def _check_before_removal(
        self,
        target: ReplacementTarget,
        attempt: Attempt,
        record: Record | None,
        checked: CommandOutcome[bool] | None,
    ) -> tuple[bool, bool]:
        """Check everything, unless that was `checked` just now, and write `removing`.

        Returns whether an earlier removal may still be applied, and whether the member has raised an alarm.
        """
        may_be_sent = record is not None and record.furthest is Phase.REMOVING
        try:
            if record is not None and may_be_sent and record.phase is not Phase.REMOVING:
                await self._must_be_lost(target, attempt)
                may_be_sent = False
            checked = checked or await answer_of(partial(self._must_be_safe, target, attempt))
            if checked.error is not None:
                raise checked.error
        except ReplacementError as error:  # this attempt has sent nothing: the next one need not wait
            await attempt.end()
            if isinstance(error, PreconditionFailed):
                raise _not_removed(error, may_be_sent=may_be_sent) from error
            raise
        try:
            await attempt.check_before_change(Phase.REMOVING)
        except PreconditionFailed as error:  # the record is gone since this attempt began
            raise _not_removed(error, may_be_sent=may_be_sent) from error
        return may_be_sent, bool(checked.value)

    async def _must_be_lost(self, target: ReplacementTarget, attempt: Attempt) -> None:
        """A removal sent by an earlier run, or before a hold, will never be applied; `NotYet` while it may be.

        That was hours ago, perhaps. Once it is certain, there is a way back again, and the record says so.
        """
        if not await removal.is_lost(self._survivors, target):
            raise NotYet(f"a removal of member {target.member_id} that was sent earlier may still be applied")
        await attempt.check_before_change(_phase_before(target))

    async def _must_be_safe(self, target: ReplacementTarget, attempt: Attempt) -> bool:
        """Ask for every reason not to remove; returns whether the member has raised an alarm.

        The copy of a ConfigMap that the template names comes first: nothing may lie between the checks and the removal.
        """
        await keep_copy(self._tools, attempt, target)
        # Its pod has been evicted: a short probe is enough to find one that came back all the same.
        alarms, _ = await gather(
            recheck_before_change(self._tools, self._survivors, target, moment=Moment.REMOVAL),
            self._survivors.must_be_silent(target, seconds=GONE_PROBE_SECONDS),
        )
        return bool(alarms)

    async def _send_removal(self, target: ReplacementTarget, attempt: Attempt, *, sent_before: bool) -> None:
        """Send the command; the member list decides, not its answer. One that never started leaves the way back."""
        try:
            await self._etcd.run_in_any(target, ["member", "remove", target.member_id])
        except NotStarted as error:
            if sent_before:
                raise
            await attempt.check_before_change(_phase_before(target))
            await attempt.end()
            if isinstance(error, NotSent):
                raise
            raise RemovalDidNotStart(str(error)) from error
        except (OutcomeUnknown, Unreachable) as error:
            report_progress(f"member remove gave no answer: {error}")

    @step(attempt=90, total=900)
    async def disarm_alarm_of_removed_member(self, input: StepInput) -> StepResult:
        """Disarm what the removed member had raised, or writes stay refused; done where no alarm is active.

        `etcdctl alarm disarm` disarms every alarm: so only where all of them go with the removed member. CORRUPT is
        disarmed only while the survivors have equal hashes.
        """
        target = input.target
        async with fenced(self._tools, input) as attempt:
            listed = {member.id for member in await self._survivors.members_by_any(target)}
            is_corrupt = any(alarm.alarm == CORRUPT for alarm in await self._survivors.alarms(target))
            if is_corrupt and (
                difference := await hash_difference(self._survivors, target, pods_of_survivors(target))
            ):
                raise PreconditionFailed(f"the alarm CORRUPT stays, because the survivors' {difference}")
            await attempt.check_before_change()
            # Asked last: an alarm that comes now is not to go with the others.
            alarms = await self._survivors.alarms(target)
            if not alarms:
                return StepResult(note="no alarm is active")
            if not all(
                alarm.goes_with_failed_member(listed, is_proved_wrong=target.is_proved_wrong)
                for alarm in alarms
            ):
                raise PreconditionFailed(f"other members have active alarms: {', '.join(map(str, alarms))}")
            if not is_corrupt and any(alarm.alarm == CORRUPT for alarm in alarms):
                raise NotYet("the alarm CORRUPT was raised just now, and the hashes are not compared yet")
            output_of("etcdctl alarm disarm", await self._etcd.run_in_any(target, ["alarm", "disarm"]))
        return StepResult(note=str(alarms[0]))

    @step(attempt=120, priority=FIRST)
    async def settle_removal(self, input: StepInput) -> RemovalSettled:
        """Whether a removal may still take effect, once no attempt of it can be alive any more.

        The record tells, and its phase is kept: `removing` is written to it before the command is sent. Where the
        record is gone nobody can tell, and the command may have been sent. A member that is removed in its turn leaves
        no way back: an earlier removal was applied.
        """
        attempt = Attempt(self._tools, input)
        record = await attempt.begin(keep_phase=True)
        follows_earlier_removal = input.target.follows_earlier_removal
        may_be_sent = record is None or record.furthest in PAST_THE_REMOVAL
        try:
            if record is not None and (record.furthest is Phase.REMOVING or follows_earlier_removal):
                may_be_sent = not await removal.is_lost(self._survivors, input.target)
                if not may_be_sent:
                    await attempt.check_before_change(_phase_before(input.target))
        except NotSent:
            await attempt.end()
            raise
        await attempt.end()
        if follows_earlier_removal and not may_be_sent:
            return RemovalSettled(may_be_sent=True, only_an_earlier_one=True)
        listed = await removal.is_still_listed(self._survivors, input.target) if may_be_sent else None
        return RemovalSettled(may_be_sent=may_be_sent, is_removed=listed is False)

    @step(attempt=120, priority=FIRST)
    async def recall_what_was_begun(self, input: StepInput) -> EarlierChanges:
        """Ask what the run has begun of which this one is a reset, and whether that has a way back; changes nothing.

        The record tells; where it is gone, or was written anew by the reset, the survivors do. `LockLost` where it is
        another replacement's.
        """
        record = await Attempt(self._tools, input).look()
        target = (record.target if record else None) or input.target
        if record is not None and record.furthest in PAST_THE_REMOVAL:
            passed = record.furthest is not Phase.REMOVING
            removed = passed or await removal.is_still_listed(self._survivors, target) is False
            return EarlierChanges(
                target=target, can_roll_back=False, furthest=record.furthest, is_removed=removed
            )
        # A record that the reset has written anew does not tell: the survivors do.
        listed = await removal.is_still_listed(self._survivors, target) if record is not None else None
        if listed is None:
            became = await self._what_became_of_removal(target)
        else:
            became = SentRemoval.LOST if listed else SentRemoval.APPLIED
        can_roll_back, removed = became is SentRemoval.LOST, became is SentRemoval.APPLIED
        note = f"{'a' if can_roll_back else 'no'} rollback is possible; there is {'a' if record else 'no'} record"
        return EarlierChanges(
            target=target, can_roll_back=can_roll_back, furthest=Phase.REMOVING, is_removed=removed, note=note
        )

    async def _what_became_of_removal(self, target: ReplacementTarget) -> SentRemoval:
        """Without a record; the edit of the template stands from before the removal until the new member is a voter."""
        name = stateful_set_name(target)
        if edit_is_undone(await self._tools.cluster.get(STATEFUL_SET, name, target.user_cluster), target):
            return SentRemoval.LOST
        return await removal.find_out(self._survivors, target)

    @step(attempt=120, total=900)
    async def add_member(self, input: StepInput) -> MemberAdded:
        """Add the member under its name's peer URLs; one that is listed and not started is ours, from a retry."""
        if not input.target.joining.workflow_adds_member:
            return await self._wait_for_image(input)
        target = input.target
        async with (
            fenced(self._tools, input, defer=True) as attempt,
            guarded_edit(self._tools, attempt, target),
        ):
            added = await add_until_listed(self._tools, self._survivors, attempt, target)
            await attempt.write_down(new_member_id=added.member_id)
        return added

    async def _wait_for_image(self, input: StepInput) -> MemberAdded:
        """Let the pod start on its empty directory, and wait until its image has added it; never add it ourselves."""
        target = input.target
        async with fenced(self._tools, input) as attempt, guarded_edit(self._tools, attempt, target):
            await release_node(self._tools, attempt, target, keep_exclusive=True)
            explained = partial(naming_the_obstacle, tools=self._tools, target=target)
            added = await wait_for_image(self._tools, self._survivors, target, explained)
            await attempt.write_down(new_member_id=added.member_id)
        return added

    @step(attempt=MONTH, total=MONTH, waits=True)
    async def promote_member(self, input: NewMemberInput) -> StepResult:
        """Wait until the learner is in sync and promote it; done where it is a voter.

        Only etcd knows when a learner is in sync: it refuses a promotion that comes too early. `NoProgress` where the
        learner has not come any closer for too long.
        """
        target, new_id = input.target, input.new_member_id
        done = StepResult(note=f"{new_id} is a voter")
        async with fenced(self._tools, input) as attempt, guarded_edit(self._tools, attempt, target):
            runs = partial(container_runs, container=target.container)
            pod = await watch_new_pod(self._tools, target, runs, seconds=input.patience_seconds)
            if pod and target.join_as_learner:
                async with self._tools.questions:
                    if await promote_when_it_answers(self._survivors, attempt, target, new_id):
                        return done
            await wait_until(
                naming_the_obstacle(
                    partial(promote, self._survivors, attempt, target, new_id), self._tools, target
                ),
                f"learner {new_id}",
                tools=self._tools,
                seconds=input.patience_seconds,
            )
        return done

    @step(attempt=MONTH, total=MONTH, waits=True)
    async def wait_for_voter(self, input: NewMemberInput) -> MembersSeen:
        """Wait until the new member is a started voter that answers by itself, in a Ready pod with `existing`.

        It changes nothing, unless somebody reverts the edit of the template. `NoProgress` as for the promotion.
        """
        target, new_id = input.target, input.new_member_id
        members: list[Member] = []
        async with (
            fenced(self._tools, input, defer=True, writes_phase=False) as attempt,
            guarded_edit(self._tools, attempt, target),
        ):
            ready = await watch_new_pod(self._tools, target, is_ready, seconds=input.patience_seconds)

            async def is_healthy(progress: Progress) -> bool:
                nonlocal members, ready
                pod, ready = ready, None  # only the first poll need not read it
                members = await serving_members(self._survivors, target, new_id, progress)
                if not members:
                    return False
                pod = pod or await self._tools.cluster.get(POD, target.replica, target.user_cluster)
                if pod is None or not is_ready(pod):
                    progress.report(f"member {new_id} serves, but pod {target.replica} is not Ready")
                    return False
                flag = flag_in_pod(pod, target)
                progress.report(f"member {new_id} serves, and pod {target.replica} has {flag}")
                return flag == target.flag.existing

            reached = naming_the_obstacle(is_healthy, self._tools, target)
            await wait_until(reached, f"voter {new_id}", tools=self._tools, seconds=input.patience_seconds)
        return MembersSeen(members=members, note=f"{target.member_name} is {new_id}, {len(members)} voters")


def _is_the_first(input: StepInput) -> bool:
    """Whether no attempt to remove the member can have come before this one, of this run or of one before it."""
    fence = input.fence
    return not fence.goes_on and fence.phase in BEFORE_THE_REMOVAL and activity.info().attempt == 1


def _phase_before(target: ReplacementTarget) -> Phase:
    """How far the replacement is while this member is listed: another one may have been removed before."""
    return Phase.REJOINING if target.follows_earlier_removal else Phase.DRAINING


def _not_removed(error: PreconditionFailed, *, may_be_sent: bool) -> ReplacementError:
    """What keeps this attempt from removing the member: final only where no earlier one can have sent a removal."""
    return (OutcomeUnknown if may_be_sent else RemovalDidNotStart)(str(error))

"""`ReplaceEtcdReplica`: the vendor's runbook, the steps that it omits, and what happens when one fails.

`_carry_out` and what it calls, read top to bottom, are the steps in their order (docs/contract.md, Order of the steps;
docs/runbook.md has the table from the runbook to the activities). An unfinished replacement goes through the same
steps, from where the preflight found it.
"""

import asyncio
from datetime import datetime, timedelta
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ApplicationError

from workflows.engine.audit import AuditTrail
from workflows.engine.compensations import Compensations
from workflows.engine.deleted_node import approval_holds
from workflows.engine.errors import StepFailed, Stopped
from workflows.engine.input import accept
from workflows.engine.parent import Parent
from workflows.engine.questions import Questions
from workflows.engine.removal import Removal
from workflows.engine.report import Report
from workflows.engine.steps import Steps
from workflows.replacement.recovery import Recovery

with workflow.unsafe.imports_passed_through():
    from activities.data_directory import DataDirectoryActivities as Data
    from activities.etcd_members import EtcdMemberActivities as Members
    from activities.node import NodeActivities as Node
    from activities.old_data import OldDataActivities as OldData
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.preflight import PreflightActivities
    from activities.replacement_record import RecordActivities as Record
    from activities.restart import RestartActivities as Restart
    from activities.snapshot import SnapshotActivities as Snapshots
    from activities.stateful_set import StatefulSetActivities as Template
    from activities.utility_pod import UtilityPodActivities as Utility
    from activities.verification import VerificationActivities as Verification
    from activities.volume_claim import VolumeClaimActivities as Volume
    from replace_etcd.models.audit import EventKind
    from replace_etcd.models.failed_replicas import ApprovedPlan
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.plan import Plan, ReplacementTarget, Resume
    from replace_etcd.models.request import (
        Approval,
        DrainMode,
        PdbMode,
        ReplacementRequest,
        Resolution,
        SignedReason,
    )
    from replace_etcd.models.result import Outcome, Progress, ReplacementResult
    from replace_etcd.models.steps import UtilityPodReady
    from replace_etcd.temporal.details import refusal
    from replace_etcd.temporal.search_attributes import FAILED_REPLICA

PLACE = ("pod_uid", "node", "node_uid", "node_hostname", "node_ready", "node_lease", "volume_can_move")
"""The pins that differ once the pod has started on another node."""
MORE_UTILITY_PODS = 3
"""Somebody who deletes each utility Pod, or uncordons the node each time, is asked after so many."""


@workflow.defn(name="ReplaceEtcdReplica")
class ReplaceEtcdReplica:
    """Replaces one failed etcd replica of one user cluster."""

    def __init__(self) -> None:
        self._audit = AuditTrail(self._show)
        self._steps = Steps(self._show, self._audit.step)
        self._compensations = Compensations(self._steps)
        self._questions = Questions(self._steps, self._audit, self._show)
        self._report = Report(self._steps, self._questions, self._audit)
        self._recovery = Recovery(self._steps, self._compensations, self._questions, self._report)
        self._request: ReplacementRequest
        self._parent: Parent | None = None
        self._utility_pods_lost = 0
        self._has_left_a_volume = False
        self._silent_since: datetime | None = None

    @workflow.run
    async def run(self, submitted: Any = None, approved: ApprovedPlan | None = None) -> ReplacementResult:
        """Run it; the argument is the JSON of a `ReplacementRequest`.

        `approved` comes only from `ReplaceFailedReplicas`, where people have approved this plan with others.
        """
        self._request = accept(ReplacementRequest, submitted)
        self._report.begin(self._request)
        if approved:
            self._parent = self._audit.parent = self._recovery.parent = Parent(approved)
        # A cancel is raised only here, and never in the middle of a step: what follows from it depends on the phase.
        work = asyncio.create_task(self._replace_and_conclude_audit())
        while not work.done():
            try:
                await workflow.wait([work])
            except asyncio.CancelledError:
                self._take_cancel()
        await workflow.wait_condition(workflow.all_handlers_finished)
        return work.result()

    async def _replace_and_conclude_audit(self) -> ReplacementResult:
        try:
            result = await self._replace()
        except (ApplicationError, asyncio.CancelledError):
            await self._audit.conclude()
            raise
        await self._audit.conclude()
        return result

    async def _replace(self) -> ReplacementResult:
        try:
            target = await self._make_plan()
            if self._request.dry_run:
                return self._report.finish(Outcome.PLANNED)
            if self._parent:
                self._take_approval(self._parent, target)
            if self._request.require_approval:
                target = await self._wait_for_approval(target)
        except Stopped:
            await self._report.end_as_cancelled(_nothing_changed())
        except StepFailed as error:
            self._report.fail(Outcome.REFUSED, f"{error}; {_nothing_changed()}")
        if (
            self._steps.stop_requested and not self._steps.can_roll_back
        ):  # an earlier run has removed a member
            await self._report.end_as_cancelled(_nothing_changed())
        while True:
            try:
                await self._carry_out(target)
                return self._report.finish(Outcome.REPLACED)
            except (Stopped, StepFailed) as error:
                await self._recover(error)
            target = await self._make_plan_or_hold()

    async def _recover(self, error: Stopped | StepFailed) -> None:
        """Return if a new plan can tell what is left to do; otherwise roll back, or hold until somebody decides."""
        if isinstance(error, StepFailed) and error.forgets_the_removal:
            if self._steps.can_roll_back:
                self._steps.removal = Removal.SENT
            return
        if isinstance(error, StepFailed) and error.lacks_the_volume:
            self._utility_pods_lost += 1
            if self._utility_pods_lost <= MORE_UTILITY_PODS:
                return
        if await self._recovery.may_roll_back(error):
            await self._recovery.roll_back(error)
        await self._recovery.hold(error, self._request.limits)

    async def _make_plan(self) -> ReplacementTarget:
        """Check everything before the first change; a check that refuses ends the run."""
        plan = await self._preflight()
        if plan.target is None:
            self._report.fail(Outcome.REFUSED, f"{refusal(plan)}; {_nothing_changed()}")
        return self._bind(plan, plan.target)

    async def _make_plan_again(self, *, node: str | None = None, moved: bool = False) -> ReplacementTarget:
        """Check everything again once steps have run: a check that refuses counts as a failed step then.

        So does a pod that has left the `node` that was reserved for it. With `moved`, the run itself has let the pod
        start on another node.
        """
        approved = self._report.plan.target if self._report.plan else None
        plan = await self._preflight()
        if plan.target is None:
            raise StepFailed("preflight", "PreflightRefused", refusal(plan))
        follows_earlier_removal = (
            approved is not None and approved.follows_earlier_removal and plan.target.follows_earlier_removal
        )
        bound = self._questions.approved and (self._steps.can_roll_back or follows_earlier_removal)
        if bound and not _only_as_asked(approved, plan.target, moved=moved):
            raise StepFailed("preflight", "Moved", "the cluster has changed since the plan was approved")
        if node is not None and plan.target.node != node:
            raise StepFailed("preflight", "Moved", f"{plan.target.replica} has left {node} meanwhile")
        return self._bind(plan, plan.target)

    async def _make_plan_or_hold(self) -> ReplacementTarget:
        while True:
            try:
                return await self._make_plan_again()
            except StepFailed as error:
                await self._recovery.hold(error, self._request.limits)

    async def _preflight(self) -> Plan:
        # Only a plan that a person is still to approve needs the trial Pod for its list of files.
        asks = self._request.require_approval and not self._questions.approved
        request = self._request.model_copy(
            update={"drain": self._request.drain_mode, "require_approval": asks}
        )
        replica = request.failed_replica or "the failed replica"
        preflight_result = await self._steps.run_read_only(
            PreflightActivities.preflight, request, f"preflight for {replica} of {request.user_cluster}"
        )
        plan, silent = preflight_result.plan, preflight_result.plan.silent_seconds
        if (
            plan.target
            and plan.target.follows_earlier_removal
            and not workflow.patched("a-member-is-removed-in-its-turn")
        ):
            plan = plan.model_copy(
                update={"target": plan.target.model_copy(update={"follows_earlier_removal": False})}
            )
        self._report.plan = plan
        self._silent_since = workflow.now() - timedelta(seconds=silent) if silent else None
        return plan

    def _bind(self, plan: Plan, target: ReplacementTarget) -> ReplacementTarget:
        resume = plan.resume or Resume(step=Phase.PREFLIGHT, why="")
        furthest = Phase.REJOINING if target.follows_earlier_removal else resume.step
        self._steps.bind(
            plan.target_for_steps(target),
            self._request.limits,
            previous_run_ids=resume.previous_run_ids,
            furthest=furthest,
        )
        self._steps.removal = self._steps.removal.after_preflight(
            is_removed=target.is_removed, follows_earlier_removal=target.follows_earlier_removal
        )
        self._audit.bind(target.replica)
        workflow.upsert_search_attributes([FAILED_REPLICA.value_set(target.replica)])
        return target

    async def _wait_for_approval(self, target: ReplacementTarget) -> ReplacementTarget:
        """Wait for `approve`; it binds these pins, so everything is looked at once more after it."""
        limit = self._request.limits.approval
        self._steps.enter(Phase.WAITING_FOR_APPROVAL)
        if not await self._questions.wait_for_approval(limit):
            self._report.fail(Outcome.DECLINED, f"nobody approved within {limit}; {_nothing_changed()}")
        if declined := self._questions.declined:
            self._report.fail(Outcome.DECLINED, f"declined by {declined.approver}: {declined.comment or '-'}")
        self._steps.enter(Phase.PREFLIGHT)
        again = await self._make_plan()
        if not approval_holds(target, again):
            why = f"the cluster has changed since the plan was approved; {_nothing_changed()}"
            self._report.fail(Outcome.REFUSED, why)
        return again

    def _take_approval(self, parent: Parent, target: ReplacementTarget) -> None:
        """People have approved this plan together with others; one that differs is not carried out."""
        deleting = target.model_copy(update={"keeps_old_data": False})  # keeping it needs no new approval
        if not (parent.has_approved(target) or parent.has_approved(deleting)):
            why = f"the cluster has changed since the plan was approved; {_nothing_changed()}"
            self._report.fail(Outcome.REFUSED, why)
        self._questions.approve(parent.approval)

    async def _carry_out(self, target: ReplacementTarget) -> None:
        """Every step, or those that an unfinished replacement still lacks."""
        resume = self._report.plan.resume if self._report.plan else None
        step = resume.step if resume else Phase.PROTECTING
        if step is Phase.PROTECTING:
            await self._confirm_earlier_removal()
        else:
            self._steps.removal = Removal.REMOVED
        if resume and (resume.previous_run_ids or not self._steps.can_roll_back):
            workflow.deprecate_patch("nothing-begun-is-forgotten")
            self._compensations.expect_everything(resume.backup or self._compensations.backup)

        empties_the_volume = step in (Phase.PROTECTING, Phase.CLEANING)
        target = await self._reserve(target, empties_the_volume=empties_the_volume)
        if target.volume_to_leave:
            # From there on it is like any replica whose member is removed.
            await self._carry_out(await self._leave_volume(target, step))
            return
        if empties_the_volume:
            utility = await self._free_the_volume(target)
            if step is Phase.PROTECTING:
                await self._take_snapshot(utility)
                await self._remove_member(target)
            await self._empty_the_volume(target, utility)
        if step is Phase.RESTORING and resume and resume.new_member_id:
            self._report.new_member_id = new_id = resume.new_member_id
        else:
            if step is Phase.ADDING:
                await self._protect_again()
            new_id = await self._add_member(target)
        await self._restore(target, new_id)

    async def _confirm_earlier_removal(self) -> None:
        """Fail if a removal that was sent before a hold may still be applied."""
        if self._steps.removal is Removal.SENT:
            workflow.deprecate_patch("nothing-begun-is-forgotten")
            if await self._steps.confirm_removal() not in (Removal.NOT_SENT, Removal.LISTED_AGAIN):
                why = "the removal that was sent earlier may still be applied"
                raise StepFailed("settle_removal", "OutcomeUnknown", why)

    async def _reserve(self, target: ReplacementTarget, *, empties_the_volume: bool) -> ReplacementTarget:
        """Take the record and the node, and back up the budget: nothing of the user cluster changes yet."""
        steps = self._steps
        steps.enter(Phase.PROTECTING)
        await steps.run(Record.claim_replacement_record, f"claim the record of {target.user_cluster}")
        resume = self._report.plan.resume if self._report.plan else None
        if resume and resume.alarm_stands:  # it refuses every write: no wait may come before it
            workflow.deprecate_patch("disarm-left-alarm")
            await self._disarm_alarm()
        target = await self._leave_dead_node(target)
        while empties_the_volume and self._needs_node(target):
            target = await self._reserve_node(target)
            if target.node_ready or not workflow.patched("a-node-may-be-lost-while-it-is-waited-for"):
                break
            target = await self._leave_dead_node(target)
        steps.enter(Phase.PROTECTING)
        backed_up = await steps.run(Budget.back_up_pod_disruption_budget, f"back up {target.pdb}")
        self._compensations.keep(backed_up.backup)
        return target

    async def _leave_dead_node(self, target: ReplacementTarget) -> ReplacementTarget:
        """Return a plan for a node that is Ready, or one that somebody has confirmed to be off."""
        while not target.node_ready and not (
            target.volume_to_leave and self._recovery.is_known_to_be_off(target)
        ):
            moved = await self._recovery.leave_dead_node(target, self._request.limits)
            target = await self._make_plan_again(moved=moved)
        return target

    async def _reserve_node(self, target: ReplacementTarget) -> ReplacementTarget:
        """One replacement at a time may drain a node, or leave its pods without a budget."""
        self._steps.enter(Phase.WAITING_FOR_NODE)
        taken = await self._steps.run(Node.take_node, f"{target.node} for this replacement alone")
        return await self._make_plan_again(node=target.node) if taken.waited else target

    async def _leave_volume(self, target: ReplacementTarget, step: Phase) -> ReplacementTarget:
        """The node is off for good, and its disk with it: remove the member, then let the replica start elsewhere.

        The pod goes first, so that nothing starts on the old data if the node comes back after all.
        """
        steps = self._steps
        await self._protect_survivors()
        await steps.run(Template.join_existing_on_delete, "flag existing and OnDelete, in one patch")
        steps.enter(Phase.DRAINING)
        await steps.run(Node.cordon_node, f"cordon {target.node}")
        utility = await steps.run(Utility.create_utility_pod, f"utility Pod on {target.utility_node}")
        await self._recovery.delete_pod_of_dead_node(target)
        if step is Phase.PROTECTING:
            await self._take_snapshot(utility)
            await self._remove_member(target)
        steps.enter(Phase.CLEANING)
        await steps.run(Utility.delete_utility_pod, "delete the utility Pod")
        await steps.run(
            Volume.release_volume_claim, f"keep {target.volume_to_leave}, and make {target.claim} anew"
        )
        self._has_left_a_volume = True
        return await self._make_plan_again()

    async def _free_the_volume(self, target: ReplacementTarget) -> UtilityPodReady:
        """Steps 2 to 4 and 6 of the runbook, each with its way back."""
        steps = self._steps
        if self._follows_a_removal(target):  # nobody may evict a survivor now: the strict budget comes first
            await self._protect_survivors()
        await steps.run(Template.join_existing_on_delete, "flag existing and OnDelete, in one patch")

        steps.enter(Phase.DRAINING)
        await steps.run(Node.cordon_node, f"cordon {target.node}")
        if not target.claim_is_exclusive:
            utility = await self._create_utility_pod(target)
        await self._evict_failed_pod(target)
        await self._protect_survivors()
        if target.claim_is_exclusive:  # ReadWriteOncePod: one pod at a time
            utility = await self._create_utility_pod(target)
        if self._drains_node(target) and not steps.removal.is_removed:
            await self._drain_node(target, utility)
        await steps.run(Node.wait_until_failed_pod_is_gone, f"wait until {target.replica} has ended")
        return utility

    def _follows_a_removal(self, target: ReplacementTarget) -> bool:
        """Whether this member is removed, or another one before it."""
        if self._steps.removal.is_removed:
            return True
        return target.follows_earlier_removal and workflow.patched("the-budget-stays-after-a-removal")

    def _needs_node(self, target: ReplacementTarget) -> bool:
        """Whether no other replacement may have the node meanwhile.

        Replicas that have left a dead node share the new one: they neither drain it nor delete a budget.
        """
        if self._has_left_a_volume and target.is_removed and workflow.patched("the-new-node-is-shared"):
            return False
        shares = self._request.pod_disruption_budget is not PdbMode.DELETE and not self._drains_node(target)
        return not shares and not target.volume_to_leave

    def _drains_node(self, target: ReplacementTarget) -> bool:
        """As the request says; with `auto`, as the preflight has found."""
        asked = self._request.drain_mode
        return (target.drain_mode if asked is DrainMode.AUTO else asked) == DrainMode.NODE

    def _deletes_budget(self, target: ReplacementTarget) -> bool:
        """As the request says, unless the preflight has found that the budget has to stay."""
        return PdbMode.DELETE == self._request.pod_disruption_budget == target.pdb_mode

    async def _create_utility_pod(self, target: ReplacementTarget) -> UtilityPodReady:
        """Step 6 of the runbook, early: a wrong image, Secret or volume is found while there is a way back."""
        utility = await self._steps.run(Utility.create_utility_pod, f"utility Pod with {target.claim}")
        if self._report.plan:
            self._report.plan = self._report.plan.with_checks(utility.checks)
        return utility

    async def _evict_failed_pod(self, target: ReplacementTarget) -> None:
        """Step 2 of the runbook, and the beginning of step 4: the budget is missing only during the eviction."""
        steps, seen_at = self._steps, None
        if self._deletes_budget(target) and not self._follows_a_removal(target):
            seen = await steps.run(
                Node.watch_failed_member,
                f"check that {target.replica} still fails",
                silent_since=self._silent_since,
            )
            deleted = await steps.run(
                Budget.delete_pod_disruption_budget,
                f"delete {target.pdb}",
                backup=self._compensations.backup,
                seen_to_fail_at=seen.finished_at,
            )
            seen_at = deleted.seen_to_fail_at or seen.finished_at
        await steps.run(
            Node.evict_failed_pod,
            f"evict {target.replica} from {target.node}, if it still fails",
            silent_since=self._silent_since,
            seen_to_fail_at=seen_at,
        )

    async def _protect_survivors(self) -> None:
        await self._steps.run(
            Budget.protect_survivors,
            "a PodDisruptionBudget that admits no eviction",
            backup=self._compensations.backup,
        )

    async def _drain_node(self, target: ReplacementTarget, utility: UtilityPodReady) -> None:
        """Step 4 of the runbook: the rest of the node."""
        evicted = sum(pod.evict for pod in (self._report.plan.drained if self._report.plan else []))
        await self._steps.run(
            Node.drain_node,
            f"drain {target.node}: {evicted} pod{'' if evicted == 1 else 's'} to evict",
            delete_emptydir_data=self._request.delete_emptydir_data,
            force=self._request.force_drain,
            skip_uids=[utility.uid],
        )

    async def _take_snapshot(self, utility: UtilityPodReady) -> None:
        """What the runbook omits: the data of a survivor, kept before anything is removed."""
        self._steps.enter(Phase.SNAPSHOTTING)
        taken = await self._steps.run(
            Snapshots.take_snapshot,
            "snapshot of a survivor, to the worker",
            utility_uid=utility.uid,
            required=self._request.require_snapshot,
        )
        self._report.snapshot = taken.snapshot

    async def _remove_member(self, target: ReplacementTarget) -> None:
        """Step 5 of the runbook: the point of no return."""
        self._audit.deliver()
        removed = await self._steps.run_point_of_no_return(
            Members.remove_member, f"remove member {target.member_id} ({target.member_name})"
        )
        if removed.alarm_stands:
            await self._disarm_alarm()

    async def _disarm_alarm(self) -> None:
        """What the runbook omits: the alarm of a removed member stays, and etcd refuses every write."""
        await self._steps.run(
            Members.disarm_alarm_of_removed_member, "disarm the alarm of the removed member"
        )

    async def _empty_the_volume(self, target: ReplacementTarget, utility: UtilityPodReady) -> None:
        """Step 7 of the runbook."""
        self._steps.enter(Phase.CLEANING)
        await self._steps.run(
            Data.clean_data_directory,
            f"move the old data aside on {target.claim}"
            if target.keeps_old_data
            else f"empty {target.claim}",
            utility_uid=utility.uid,
            member_inode=utility.member_inode,
        )

    async def _protect_again(self) -> None:
        """Before an unfinished replacement adds its member: the edit and the budget must stand."""
        self._steps.enter(Phase.ADDING)
        await self._protect_survivors()
        await self._steps.run(Template.join_existing_on_delete, "flag existing and OnDelete, in one patch")

    async def _add_member(self, target: ReplacementTarget) -> str:
        """Steps 8 and 9, and what the runbook omits: add the member, and wait until it is a voter."""
        steps, patience = self._steps, self._request.limits.rejoin.total_seconds()
        await steps.run(Utility.delete_utility_pod, f"delete the utility Pod on {target.node}")
        steps.enter(Phase.ADDING)
        kind = "learner" if target.join_as_learner else "voter"
        added = await steps.run(Members.add_member, f"add {target.member_name} as a {kind}")
        await steps.run(Node.uncordon_node, f"uncordon {target.node}", keeps_it=True)

        steps.enter(Phase.REJOINING)
        self._report.new_member_id = new_id = added.member_id
        joining = {"new_member_id": new_id, "patience_seconds": patience}
        await steps.run(Members.promote_member, f"promote {new_id} when in sync", **joining)
        await steps.run(Members.wait_for_voter, f"wait for voter {new_id}", **joining)
        return new_id

    async def _restore(self, target: ReplacementTarget, new_id: str) -> None:
        """Steps 10 and 11 of the runbook; the strategy comes back only when nothing is left to restart."""
        steps, strategy = self._steps, target.update_strategy.get("type", "")
        steps.enter(Phase.RESTORING)
        await steps.run(Template.restore_initial_cluster_state, f"{target.flag.original} back")
        await steps.run(Restart.restart_replaced_pod, f"restart {target.replica}", new_member_id=new_id)
        await steps.run(Template.restore_update_strategy, f"updateStrategy {strategy} back")
        await steps.run(
            Budget.restore_pod_disruption_budget, f"{target.pdb} back", backup=self._compensations.backup
        )

        steps.enter(Phase.VERIFYING)
        seen = await steps.run(
            Verification.verify_replacement,
            f"verify: {target.voters} voters, one keyspace, nothing left behind",
            new_member_id=new_id,
        )
        self._report.members = seen.members
        if target.keeps_old_data:
            await steps.run(OldData.delete_old_data, f"delete the old data on {target.claim}")
        await steps.run(Record.delete_replacement_record, f"delete the record of {target.user_cluster}")

    @workflow.query(name="progress")
    def progress(self) -> Progress:
        """Where the replacement stands."""
        return self._report.progress()

    @workflow.update(name="approve")
    async def approve(self, approval: Approval) -> None:
        """Let a replacement that waits for approval go on."""
        self._questions.approve(approval)

    @workflow.update(name="decline")
    async def decline(self, approval: Approval) -> None:
        """Refuse a replacement that waits for approval."""
        self._questions.decline(approval)

    @workflow.update(name="resolve")
    async def resolve(self, resolution: Resolution) -> None:
        """Decide about a replacement that is on hold: check again and continue, or leave it as it is."""
        self._questions.resolve(resolution)

    @workflow.update(name="confirm_node_down")
    async def confirm_node_down(self, reason: SignedReason) -> None:
        """Confirm that the machine of the failed replica is off, so that its pod may be deleted by force."""
        self._questions.confirm_node_down(reason)

    @workflow.update(name="abort")
    async def abort(self, reason: SignedReason) -> None:
        """Stop: before the removal everything goes back, after it the replacement is finished."""
        self._questions.abort(reason)

    @approve.validator
    def _may_approve(self, approval: Approval) -> None:
        del approval
        self._questions.must_wait_for("approve")

    @decline.validator
    def _may_decline(self, approval: Approval) -> None:
        del approval
        self._questions.must_wait_for("decline")

    @resolve.validator
    def _may_resolve(self, resolution: Resolution) -> None:
        self._questions.must_wait_for(f"resolve {resolution.choice.value}")

    @confirm_node_down.validator
    def _may_confirm_node_down(self, reason: SignedReason) -> None:
        del reason
        self._questions.must_wait_for("confirm_node_down")

    @abort.validator
    def _may_abort(self, reason: SignedReason) -> None:
        del reason
        if outcome := self._report.outcome:
            raise ApplicationError(f"this replacement has ended: {outcome.value}")

    def _take_cancel(self) -> None:
        self._audit.note(EventKind.STOP_REQUESTED, by="a cancel of the workflow")
        self._steps.request_stop()
        workflow.deprecate_patch("every-end-leaves-a-command")
        self._show()

    def _show(self, tells_phase: bool = True) -> None:
        self._report.show(tells_phase)


def _only_as_asked(approved: ReplacementTarget | None, now: ReplacementTarget, *, moved: bool) -> bool:
    """Whether all that differs from what was approved is what people were asked for since, or a deleted node."""
    if approved is None:
        return False
    if approval_holds(approved, now):
        return True
    now = now.as_approved_in(approved)
    return _only_the_node_is_back(approved, now) or (moved and _only_the_pod_has_moved(approved, now))


def _only_the_pod_has_moved(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    place = {name: getattr(now, name) for name in PLACE}
    same = approved.model_copy(update=place) == now
    return same and workflow.patched("a-pod-that-moved-is-no-change")


def _only_the_node_is_back(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    """Whether all that differs from what was approved is what the run has asked for since."""
    if approved.node_ready or not now.node_ready:
        return False
    back = {"node_ready": now.node_ready, "node_lease": now.node_lease}
    if approved.model_copy(update=back) != now:
        return False
    workflow.deprecate_patch("a-node-that-is-back-is-no-change")
    return True


def _nothing_changed() -> str:
    """What is said where a run ends before its first change; the run that it is a reset of may have begun something."""
    info = workflow.info()
    if info.run_id == info.first_execution_run_id:
        return "nothing was changed"
    return "this run changed nothing; changes of the earlier run are in its record, if it has one"

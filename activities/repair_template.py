"""The steps of a repair on the StatefulSet: change its template, resume its rollouts, and take the change back.

As in the runbook, the template and `updateStrategy: OnDelete` are set in one patch, and the strategy is restored only
if the controller would then restart no pod.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from activities import RecoveryActivities
from replace_etcd.cluster import CONFIG_MAP, SERVICE, STATEFUL_SET, Kind, Patch
from replace_etcd.diagnosis.changes.owners import must_be_paused, remedy_to_pause_healers
from replace_etcd.diagnosis.changes.quota import FULL
from replace_etcd.diagnosis.repair.service import new_service
from replace_etcd.errors import Conflict, NotPaused, NotYet, PreconditionFailed
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.template import OBSERVED_SECONDS
from replace_etcd.kubernetes.edits.halted_rollout import (
    disowning,
    former_strategy,
    halting,
    is_halted,
    remedy_to_resume,
    resuming,
    suspended_in,
)
from replace_etcd.kubernetes.edits.headless_service import publish_all_pods
from replace_etcd.kubernetes.edits.patches import added, guarded_patch, replaced, touch, untouch
from replace_etcd.kubernetes.edits.stateful_set import (
    has_other_revision,
    on_delete_stays,
    pods_of,
    would_restart,
)
from replace_etcd.kubernetes.objects import ConfigMap, Object, Pod, Service, StatefulSet, UpdateStrategy
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.kubernetes.shapes.disaster_recovery import VARIABLE
from replace_etcd.kubernetes.shapes.edit_words import changes_in_words
from replace_etcd.kubernetes.shapes.template_edits import applied, is_applied, orphaned_words
from replace_etcd.kubernetes.waits import until_observed, wait_for
from replace_etcd.membership.planned_repair import why_not_admitted
from replace_etcd.membership.recovery_marker import remove_marker
from replace_etcd.membership.restarts import Look, Restarts, look_at, pods_with_change
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.recovery_steps import RecoveryInput
from replace_etcd.models.repair import Edit, Repair
from replace_etcd.models.repair_steps import ChangeInput, Resumed, TemplateChanged
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.observation.healers import read_healers
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.planned_template import is_as_planned, must_be_as_planned
from replace_etcd.recovery.repair.plan import repair_in
from replace_etcd.step import FIRST, step

HEALER_SECONDS = 12.0
"""How long a pause that is only stated is tested. That proves no pause, but exposes most mistakes."""
RETURN_SECONDS = 120.0
"""How long a rollback waits for the members that it has restarted."""


class RepairTemplateActivities(RecoveryActivities):
    """Steps that edit the StatefulSet."""

    @step(
        "change the pod template of {target.stateful_set}", attempt=120, total=400, undo=("take_change_back",)
    )
    async def change_template(self, input: ChangeInput) -> TemplateChanged:
        """Stop rollouts, make the edits, and list the pods that have to restart. Idempotent: a made edit is skipped."""
        tools, target = self._tools, input.target
        async with fenced(tools, input) as attempt:
            if input.only_if_healthy and (why := _why_suspensions_stay(await look_at(tools, target), target)):
                return TemplateChanged(note=f"left for later, because {why}")
            await self._must_be_paused(attempt, target, is_stated=input.is_pause_stated)
            if input.only_if_healthy and _has_option(input.edits):
                await remove_marker(tools, attempt, target)
            await self._correct_service(attempt, target)
            found = await self._edit(attempt, target, input.edits, input.suspended, is_strict=True)
            must_be_as_planned(found, target)
            await publish_all_pods(tools, attempt, target)
            pods = {pod.name: pod for pod in await pods_of(tools, found)}
        repair = repair_in(target)
        outdated = [name for name, pod in pods.items() if has_other_revision(pod, found)]
        reached = [name for name in outdated if repair.rolls_out or name in repair.failed]
        names = {*input.restarted, *(name for name in reached if name not in repair.left_alone)} & pods.keys()
        stale = {name: pods[name].uid for name in _in_order(names, input.edits)}
        note = ", ".join(changes_in_words(input.edits)) or "only updateStrategy"
        assert found.update_revision is not None  # noqa: S101 - the controller has observed the edit
        return TemplateChanged(edits=input.edits, revision=found.update_revision, stale=stale, note=note)

    @step("restore the update strategy", attempt=120, gives_back=True, priority=FIRST)
    async def resume_rollouts(self, input: RecoveryInput) -> Resumed:
        """Restore the update strategy unless that would restart a pod. Idempotent: done if no note is left."""
        async with fenced(self._tools, input) as attempt:
            return await self._resume(attempt, input.target)

    @step("take the change of the pod template back", attempt=600, gives_back=True, priority=FIRST)
    async def take_change_back(self, input: RecoveryInput) -> Resumed:
        """Compensation: end the suspensions, and undo the change unless it has helped. No serving member stops.

        Idempotent: only a field that has our value is changed. The StatefulSet is written in any case, so that a
        delayed patch of a stale attempt fails.
        """
        tools, target, repair = self._tools, input.target, repair_in(input.target)
        async with fenced(tools, input) as attempt:
            try:
                look = await look_at(tools, target)
            except PreconditionFailed:
                return Resumed(note="nothing to do: the StatefulSet was deleted", typed_is_idle=True)
            for change in (lambda found: [touch(found)] if found else [], untouch):
                await guarded_patch(tools, attempt, *_place(target), change=change)
            stays, kept = await self._edits_that_stay(look, target)
            due = [each for each in (*repair.edits, *repair.suspended) if each not in stays]
            if unsafe := await self._unsafe_to_undo(look.stateful_set, due):
                due = [each for each in due if each.config_map]
                kept.append(
                    f"not taken back, because a sync could start a rollout: {', '.join(changes_in_words(unsafe))}"
                )
            if not _is_healthy(look, target):  # a pod that starts with this option would delete its data
                due = [each for each in due if VARIABLE not in each.path or each in repair.edits]
            elif _has_option(due):
                await remove_marker(tools, attempt, target)
            undoing = [each.inverse for each in reversed(due)]
            noted = [each for each in suspended_in(look.stateful_set) if each not in due]
            await self._edit(attempt, target, undoing, noted, is_strict=False)
            if not repair.is_part_of_restore:
                await self._renew_stuck_pods(attempt, target)
            return (await self._resume(attempt, target, *kept)).model_copy(update={"edits": undoing})

    async def _unsafe_to_undo(self, found: StatefulSet, edits: Sequence[Edit]) -> list[Edit]:
        """Return the edits that the template has, if a healer is seen to be active, or has ended `OnDelete`."""
        made = [edit for edit in edits if not edit.config_map and is_applied(found.template.json, edit)]
        healers = await read_healers(self._tools, found) if made else []
        is_reverted = found.update_strategy.json != ON_DELETE
        return (
            made if any(each.is_active or (is_reverted and not each.application) for each in healers) else []
        )

    async def _edits_that_stay(
        self, look: Look, target: RecoveryTarget
    ) -> tuple[list[Edit], list[Failure | str]]:
        """Return the lasting edits that a rollback leaves alone, and what its result says about them."""
        repair, found = repair_in(target), look.stateful_set
        if not is_as_planned(found, target) and found.update_strategy.json != ON_DELETE:
            return repair.edits, []  # this template is its owner's, also where it has our values
        if not (repair.edits and (repair.is_final or _has_helped(look, repair))):
            return [], []
        of_template = [edit.inverse for edit in reversed(repair.edits) if not edit.config_map]
        undoing = _due(found.template.json, of_template, is_strict=False)
        refusal = await why_not_admitted(self._tools, target)
        if refusal and not await why_not_admitted(self._tools, target, undoing):
            return [], [f"the change has helped, but is taken back: {refusal}"]
        cause = f"the change has helped, and stays: {', '.join(changes_in_words(repair.edits))}"
        return repair.edits, [Failure(cause=cause, remedies=repair.remedies_to_commit)]

    async def _edit(
        self,
        attempt: Attempt,
        target: RecoveryTarget,
        edits: Sequence[Edit],
        suspended: Sequence[Edit],
        *,
        is_strict: bool,
    ) -> StatefulSet:
        """Return the StatefulSet as its controller has observed it. Rollouts stop before a ConfigMap changes."""
        tools = self._tools

        def of_stateful_set(found: StatefulSet | None) -> Patch:
            if found and is_strict:
                must_be_as_planned(found, target)
            template = found.template.json if found else {}
            due = _due(template, [each for each in edits if not each.config_map], is_strict=is_strict)
            if found is None or not (due or is_strict):
                return []
            return [
                *halting(found, suspended),
                *([replaced("/spec/template", applied(template, due))] if due else []),
            ]

        def of_config_map(edit: Edit, found: ConfigMap | None) -> Patch:
            due = _due(found.json if found else {}, [edit], is_strict=is_strict)
            return [replaced("/data", ConfigMap(applied(found.json, due)).data)] if found and due else []

        found = await read_stateful_set(tools, target)
        found = (
            await guarded_patch(tools, attempt, *_place(target), change=of_stateful_set, found=found) or found
        )
        for edit in (each for each in edits if each.config_map):
            for change in (partial(of_config_map, edit), disowning):
                await guarded_patch(
                    tools, attempt, CONFIG_MAP, edit.config_map, target.user_cluster, change=change
                )
        return await until_observed(tools, found, OBSERVED_SECONDS) or found

    async def _correct_service(self, attempt: Attempt, target: RecoveryTarget) -> None:
        tools, namespace = self._tools, target.user_cluster
        if not (spec := repair_in(target).service):
            return
        name = (await read_stateful_set(tools, target)).service_name

        def corrected(found: Service | None) -> Patch:
            present = found.spec if found else spec
            return [added(f"/spec/{key}", value) for key, value in spec.items() if present.get(key) != value]

        if await guarded_patch(tools, attempt, SERVICE, name, namespace, change=corrected) is None:
            await attempt.check_before_change()
            with suppress(Conflict):
                await tools.cluster.create(SERVICE, new_service(name, spec), namespace)
            attempt.settled()
        await guarded_patch(tools, attempt, SERVICE, name, namespace, change=disowning)

    async def _must_be_paused(self, attempt: Attempt, target: RecoveryTarget, *, is_stated: bool) -> None:
        """Test a stated pause with `OnDelete` alone, whose revert outdates no pod."""
        found = await read_stateful_set(self._tools, target)
        healers = await read_healers(self._tools, found)
        must_be_paused(healers, is_stated=is_stated)
        if all(healer.application for healer in healers):
            return
        edited = await self._edit(attempt, target, [], suspended_in(found), is_strict=True)

        def is_reverted(found: StatefulSet | None) -> bool:
            return found is None or found.spec != edited.spec

        with suppress(NotYet):
            await wait_for(
                self._tools,
                _place(target),
                is_reverted,
                "a tool reverts the edit",
                HEALER_SECONDS,
                after=edited,
            )
            cause = f"somebody has reverted a trial edit of StatefulSet {target.stateful_set}"
            raise NotPaused(cause, remedies=[remedy_to_pause_healers(healers)])

    async def _renew_stuck_pods(self, attempt: Attempt, target: RecoveryTarget) -> None:
        """Give the former template to the pods that this run has created, and whose members do not serve."""
        restarts, look = Restarts(self._tools, attempt, target), await look_at(self._tools, target)
        repair = repair_in(target)
        stale = {
            name: pod.uid
            for name, pod in look.pods.items()
            if has_other_revision(pod, look.stateful_set)
            and name not in repair.left_alone
            and _is_new(pod, target)
        }
        stuck = [
            name for name in look.still_has(stale) if look.is_down(name) and not _works(look, repair, name)
        ]
        missing = [each.pod for each in target.members if each.has_pod and not look.serves(each.pod)]
        untouched = [name for name, pod in look.pods.items() if _is_untouched(pod, target)]
        awaited = [name for name in missing if name not in (*repair.failed, *repair.down, *untouched)]
        await restarts.until_back({name: stale[name] for name in stuck}, awaited, RETURN_SECONDS)

    async def _resume(self, attempt: Attempt, target: RecoveryTarget, *kept: Failure | str) -> Resumed:
        """Restore the strategy, and report what stays halted or suspended."""
        tools = self._tools
        found = await read_stateful_set(tools, target)
        found = await until_observed(tools, found, OBSERVED_SECONDS) or found
        strategy = former_strategy(found) if is_halted(found) else UpdateStrategy(ON_DELETE)
        pods = [pod.name for pod in await pods_of(tools, found) if would_restart(pod, found, strategy)]

        def resumed(now: StatefulSet | None) -> Patch:
            if now and now.template != found.template:
                raise NotYet("somebody is changing the pod template")
            return resuming(now) if now and not pods else []

        for change in (resumed, disowning):
            await guarded_patch(tools, attempt, *_place(target), change=change)
        causes = [f"{each.field} stays changed until every member serves" for each in suspended_in(found)]
        causes += [on_delete_stays(pods)] if pods else []
        remedy = remedy_to_resume(target.user_cluster, target.stateful_set)
        left: list[Failure | str] = [*kept, *([Failure.of(*causes).with_remedies(remedy)] if causes else [])]
        return Resumed.of(*left, note=left, is_halted=bool(pods))


def _place(target: RecoveryTarget) -> tuple[Kind[StatefulSet], str, str]:
    return STATEFUL_SET, target.stateful_set, target.user_cluster


def _due(document: Object, edits: Sequence[Edit], *, is_strict: bool) -> list[Edit]:
    """Return the edits that are not made yet.

    If a field has a third value, a strict edit fails, and another leaves it.
    """
    due, orphaned = [], orphaned_words(document, edits)
    for edit in edits:
        if is_applied(document, edit):
            continue
        if is_applied(document, edit.inverse) and edit not in orphaned:
            due.append(edit)
            document = applied(document, [edit])
        elif is_strict:
            raise PreconditionFailed(f"somebody has changed {edit.field} since the plan was made")
    return due


def _in_order(pods: set[str], edits: Sequence[Edit]) -> list[str]:
    """Choose the order in which a sync or an upgrade that a person starts does the least harm.

    The controller goes down from the highest ordinal, deletes the first outdated pod, and stops at a pod that is down.
    An apply keeps added fields, so the pods that are not restarted yet are outdated; otherwise the restarted pods are.
    """
    return sorted(pods, key=ordinal_of, reverse=all(each.before is None for each in edits))


def _has_option(edits: Sequence[Edit]) -> bool:
    return any(VARIABLE in each.path for each in edits)


def _is_healthy(look: Look, target: RecoveryTarget) -> bool:
    return all(map(look.serves, target.member_pods)) and not look.has_alarm


def _why_suspensions_stay(look: Look, target: RecoveryTarget) -> str:
    """A member that has returned in mid-run may have its former quota, and its alarm would fail all probes."""
    if not _is_healthy(look, target):
        return "etcd is not healthy"
    repair, statuses = repair_in(target), look.serving.statuses
    if repair.space is None:
        return ""
    with_room = [pod for pod, status in statuses.items() if status.db_size < FULL * repair.space.quota]
    full = [pod for pod in repair.left_alone if pod not in with_room]
    return f"{enumerated(full)} can raise the alarm again" if full else ""


def _has_helped(look: Look, repair: Repair) -> bool:
    """Whether a member serves with the change, and every member that served before the run does; or a majority does."""
    template = look.stateful_set.template.json
    is_made = all(is_applied(template, each) for each in repair.edits if not each.config_map)
    changed = pods_with_change(look, repair)
    working = [name for name in changed if _works(look, repair, name)]
    has_broken_none = bool(working) and {*changed} <= {*working, *repair.failed, *repair.down}
    return is_made and (has_broken_none or len(working) >= quorum(look.stateful_set.replicas))


def _works(look: Look, repair: Repair, pod: str) -> bool:
    """A member that has served with the change, and still runs, may only be overloaded or lack its quorum."""
    return look.serves(pod) or (pod in repair.served and look.runs(pod))


def _is_untouched(pod: Pod, target: RecoveryTarget) -> bool:
    return not _is_new(pod, target) and not pod.is_terminating


def _is_new(pod: Pod, target: RecoveryTarget) -> bool:
    return pod.uid != repair_in(target).pod_uids.get(pod.name)

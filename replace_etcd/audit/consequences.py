"""Says from a run's events what the run has changed, what was lost, and what is left. No I/O."""

from replace_etcd import shown_values
from replace_etcd.audit.views import NOT_RECORDED, ReplacementDetails, StepView
from replace_etcd.models.audit import EventKind
from replace_etcd.models.kept_data import kept_line
from replace_etcd.models.recovery import Procedure, RecoveryTarget
from replace_etcd.models.result import Outcome
from replace_etcd.models.shown import is_known
from replace_etcd.models.step_words import AUXILIARY

NOTHING = "nothing"
MAY_LACK_STEPS = "the run has not recorded its own end, so the audit may lack its last steps"
EMPTY_A_VOLUME = ("clean_data_directory", "delete_old_data", "release_volume_claim", "recreate_failed_pod")


def changes_of(details: ReplacementDetails) -> list[str]:
    """Return the steps that have acted on etcd or on the user's objects, in their order, with the rollback."""
    changes = [_in_words(step) for step in details.steps if step.name not in AUXILIARY]
    return [*changes, MAY_LACK_STEPS] if _may_lack_steps(details) else changes or [NOTHING]


def losses_of(details: ReplacementDetails) -> list[str]:
    """Return which data etcd no longer serves, or no longer has on any volume."""
    recovery = details.plan.recovery if details.plan else None
    losses = _of_recovery(details, recovery) if recovery else _of_replacement(details)
    if _may_lack_steps(details):
        return [*losses, MAY_LACK_STEPS] if losses else [f"not known: {MAY_LACK_STEPS}"]
    return losses or [f"{NOTHING}: no data was deleted or replaced"]


def leftovers_of(details: ReplacementDetails) -> list[str]:
    """Return how etcd was at the end, what stays in the cluster, and what a person still has to do."""
    view = details.replacement
    result = details.result
    if view.outcome is None:
        return [f"the run has not ended: {view.state}"]
    if result is None:
        ends = (each for each in reversed(details.events) if each.kind is EventKind.INTERRUPTED)
        found = next((each.data.get("found") for each in ends), None)
        return (found.get("left") or [NOTHING]) if found else [NOT_RECORDED]
    left = [each.description for each in shown_values.left_by(result)]
    at_end = [f"etcd at the end: {result.etcd}"] if result.etcd else []
    snapshot = result.snapshot
    copy = [f"a snapshot with all of etcd's data: {snapshot.host}:{snapshot.path}"] if snapshot else []
    if result.outcome is Outcome.LEFT_INCOMPLETE:
        left.insert(0, "the repair is not finished")
    remedies = shown_values.account_of(result.situation).remedies if result.situation else []
    left += [f"to do: {each.sentence}" for each in remedies]
    left += [kept_line(result.kept)] if result.kept else []
    return [*at_end, *(left or ["nothing stays behind in the cluster"]), *copy]


def _of_replacement(details: ReplacementDetails) -> list[str]:
    steps = [step for step in details.steps if step.name in EMPTY_A_VOLUME]
    if not (steps or _has_tried(details, "remove_member")):
        return []
    if (
        details.result
        and details.result.kept
        and len(details.result.kept) >= sum(step.name != "delete_old_data" for step in steps)
    ):
        steps = []  # each of these steps has set the data aside
    own_data = [f"the old member's own copy of the data, in this step: {_in_words(step)}" for step in steps]
    return ["no write: the remaining members keep all their data", *own_data]


def _of_recovery(details: ReplacementDetails, target: RecoveryTarget) -> list[str]:
    if not is_known(target.action):
        return [f"not known to this release, which has no action {target.action.value}"]
    if _has_tried(details, "delete_kept_data"):
        deleted = [f"the kept data in {each}" for each in target.to_delete]
        return deleted or ["the data that earlier recoveries had kept on the volumes"]
    if _has_tried(details, "add_learner") and target.sets_other_history_aside:
        others = ", ".join(each.name for each in target.candidates if each.has_other_history)
        return [f"the writes that only {others} had are set aside"]
    return _of_switch(details, target)


def _of_switch(details: ReplacementDetails, target: RecoveryTarget) -> list[str]:
    is_switched = _has_tried(details, "switch_data") or bool(details.plan and details.plan.resume)
    if not (is_switched and target.procedure.switches_data):
        return []
    if target.procedure is Procedure.UNDO:
        return ["the writes since the recovery are set aside"]
    restored = (
        [f"restored: {target.source.name} at revision {target.source.revision}"] if target.source else []
    )
    if details.replacement.outcome is Outcome.RECOVERED:  # the run may have found more than its plan had
        return [details.replacement.reason or NOT_RECORDED, *restored]
    return [f"by the plan: {target.loss or NOT_RECORDED}", *restored]


def _has_tried(details: ReplacementDetails, name: str) -> bool:
    return any(step.name == name for step in details.steps)


def _may_lack_steps(details: ReplacementDetails) -> bool:
    """A run delivers its events before the point of no return, with each question, and at its end."""
    has_ended = any(event.kind is EventKind.FINISHED for event in details.events)
    return not (has_ended or details.replacement.waiting_for)


def _in_words(step: StepView) -> str:
    what = step.summary or step.words
    if step.error:
        return f"{what} (failed: {shown_values.error_of(step)})"
    note = shown_values.note_of(step)
    return what if note in what else f"{what} ({note})"

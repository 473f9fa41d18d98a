"""Says from a run's events what the run has changed, what was lost, and what is left. No I/O."""

from collections.abc import Sequence

from replace_etcd.audit.effects.changes import AuditedChanges
from replace_etcd.audit.views import NOT_RECORDED, ReplacementDetails, StepView
from replace_etcd.models.account import account_of
from replace_etcd.models.audit import AuditEvent, EventKind
from replace_etcd.models.kept_data import kept_line
from replace_etcd.models.result import Outcome, ReplacementResult

NOTHING = "nothing"
MAY_LACK_STEPS = "the run has not recorded its own end, so the audit may lack its last steps"


def changes_of(details: ReplacementDetails, changes: AuditedChanges) -> list[str]:
    """Return one line for each object that the run has changed, with its states from before to after the run."""
    lines = [*changes.lines, *map(_in_words, changes.unknown_steps)]
    return [*lines, MAY_LACK_STEPS] if _may_lack_steps(details) else lines or [NOTHING]


def losses_of(details: ReplacementDetails, changes: AuditedChanges) -> list[str]:
    """Return the data that exists nowhere any more. Data that is kept is no loss, even if etcd no longer serves it."""
    unknown = [f"not known to this release, which has no step {each.name}" for each in changes.unknown_steps]
    losses = [*dict.fromkeys([*changes.lost, *unknown])]
    if _may_lack_steps(details):
        return [*losses, MAY_LACK_STEPS] if losses else [f"not known: {MAY_LACK_STEPS}"]
    return losses or [f"{NOTHING}: no data was deleted"]


def leftovers_of(details: ReplacementDetails) -> list[str]:
    """Return etcd's health at the end, what stays in the cluster, and what a person still has to do."""
    view = details.replacement
    result = details.result
    snapshot = details.snapshot
    copy = (
        [f"a snapshot with all of etcd's data: {snapshot.host}:{snapshot.path}{snapshot.caveat}"]
        if snapshot
        else []
    )
    if view.outcome is None:
        return [f"the run has not ended: {view.state}", *copy]
    if result is None:
        ends = (each for each in reversed(details.events) if each.kind is EventKind.INTERRUPTED)
        found = next((each.data.get("found") for each in ends), None)
        return [*(found.get("left", []) if found else [NOT_RECORDED]), *copy] or [NOTHING]
    left = [each.description for each in result.leftovers]
    at_end = [_etcd_at_the_end(result, details.events)] if result.etcd else []
    if result.outcome is Outcome.LEFT_INCOMPLETE:
        left.insert(0, "the repair is not finished")
    if remedy := result.situation and account_of(result.situation).remedy:
        left += [f"to do: {step.text}" for step in remedy.advice.steps]
    left += [kept_line(result.kept)] if result.kept else []
    return [*at_end, *(left or ["nothing stays behind in the cluster"]), *copy]


def _etcd_at_the_end(result: ReplacementResult, events: Sequence[AuditEvent]) -> str:
    told = result.situation
    if told and (seen_at := told.seen_at):
        has_waited = any(event.kind is EventKind.ASKED and event.at >= seen_at for event in events)
        if has_waited or told.is_old(events[-1].at):
            return f"etcd when it was last asked: {told.dated_state}"
    return f"etcd at the end: {result.etcd}"


def _may_lack_steps(details: ReplacementDetails) -> bool:
    """Whether steps may be undelivered. A question and an end deliver all events, and a history has them all."""
    has_ended = any(event.kind is EventKind.FINISHED for event in details.events)
    return not (has_ended or details.end_in_temporal or details.replacement.waiting_for)


def _in_words(step: StepView) -> str:
    what = step.summary or step.words
    if step.error:
        return f"{what} (failed: {step.brief_error})"
    note = step.brief_note
    return what if note in what else f"{what} ({note})"

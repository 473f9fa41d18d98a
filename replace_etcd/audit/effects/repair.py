"""The effects of the steps of a repair, read from each step's result, or from the plan if the step has failed."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from replace_etcd.audit.effects.effect import Effect, Effects, RestoringStep, widening_of_service
from replace_etcd.audit.views import StepView, snapshot_in
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.repair import Edit, Repair

OWN_STRATEGY = "as its owner has set it"
OPTION = re.compile(r"--?\w[\w-]*(?==|$)")


def effects_of(step: StepView, target: RecoveryTarget, earlier: Sequence[StepView]) -> Effects:
    """Yield what a step does when it succeeds."""
    if target.repair:
        yield from _on_template(step, target, target.repair, earlier)
        yield from _on_pods(step, target.repair, earlier)
        yield from _on_database(step, earlier)


def _on_template(
    step: StepView, target: RecoveryTarget, repair: Repair, earlier: Sequence[StepView]
) -> Effects:
    strategy = f"updateStrategy of {target.stateful_set}"
    match step.name:
        case "change_template" if step.error or step.evidence.get("revision"):
            yield Effect(strategy, OWN_STRATEGY, "OnDelete")
            yield from changes_of_fields(_next_edits(repair, earlier) if step.error else _edits_in(step))
            yield from widening_of_service(target)
            for field, value in repair.service.items():
                yield Effect(f"{field} of the headless Service", "missing or wrong", json.dumps(value))
        case "resume_rollouts" | "take_change_back":
            for change in changes_of_fields(_edits_in(step)):
                yield RestoringStep(change.subject, change.after, is_certain=True)
            if not step.evidence.get("is_halted"):
                yield RestoringStep(strategy, OWN_STRATEGY, is_certain=bool(step.evidence))


def _edits_in(step: StepView) -> list[Edit]:
    return [Edit.model_validate(edit) for edit in step.evidence.get("edits", [])]


def _next_edits(repair: Repair, earlier: Sequence[StepView]) -> list[Edit]:
    """Return the edits that the plan has next, for a step that has failed and so has no result."""
    done = {step.name for step in earlier if not step.error}
    if repair.space and "compact_history" in done and "disarm_space_alarm" not in done:
        return [*repair.space.edits, *repair.space.suspended]
    if done & {"change_template", "compact_history"}:
        return repair.to_put_back
    return [*repair.edits, *repair.suspended]


def changes_of_fields(edits: Sequence[Edit]) -> Iterator[Effect]:
    """Yield each field with its values before and after. Of a list or a text, only the differences are shown.

    A changed word of a command is stored as two edits: one removes the old word, and one adds the new word.
    """
    by_field = defaultdict(list)
    for edit in edits:
        option = OPTION.match(edit.path[-1])
        by_field[f"{option[0]} in {edit.field}" if option else edit.field].append(edit)
    for field, field_edits in by_field.items():
        before = [line for edit in field_edits for line in _lines(edit.before)]
        after = [line for edit in field_edits for line in _lines(edit.after)]
        yield Effect(field, _only_in(before, after), _only_in(after, before))


def _lines(value: Any) -> list[str]:
    if isinstance(value, list):
        return [line for item in value for line in _lines(item)]
    if isinstance(value, str) and value:
        return [line.strip() for line in value.splitlines()]
    return [] if value is None else [json.dumps(value, sort_keys=True)]


def _only_in(lines: list[str], others: list[str]) -> str:
    is_reordered = set(lines) == set(others)
    return ", ".join(line for line in lines if is_reordered or line not in others) or "not set"


def _on_pods(step: StepView, repair: Repair, earlier: Sequence[StepView]) -> Effects:
    if step.name not in ("restart_stuck_members", "restart_member"):
        return
    changed = next((other.evidence for other in reversed(earlier) if other.name == "change_template"), {})
    restarted = f"restarted with revision {changed['revision']}" if changed.get("revision") else "restarted"
    if step.error and (stale := changed.get("stale")):
        yield Effect(f"any of the pods {', '.join(stale)}", "due for a restart", restarted)
    for pod in step.evidence.get("pods", []):
        yield Effect(
            f"pod {pod}", "failed" if pod in (*repair.failed, *repair.down) else "serving", restarted
        )


def _on_database(step: StepView, earlier: Sequence[StepView]) -> Effects:
    evidence = step.evidence
    match step.name:
        case "compact_history":
            lost = "etcd's history of earlier revisions, of which no snapshot was taken"
            if snapshot := snapshot_in(earlier):
                kept = f"no key; the snapshot has the discarded history, up to revision {snapshot.revision}"
                lost = "" if step.error else kept
            yield Effect("etcd's data", "with its history", "compacted", lost)
        case "defragment_member" if step.error:
            yield Effect("database of one member", "fragmented", "defragmented")
        case "defragment_member" if not (evidence.get("why_not") or evidence.get("is_needless")):
            size = size_in_words(evidence["size"])
            yield Effect(f"database of {evidence['pod']}", "fragmented", f"defragmented to {size}")
        case "disarm_space_alarm":
            yield Effect("alarm NOSPACE", "raised", "disarmed")

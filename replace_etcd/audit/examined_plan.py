"""Rebuilds from a history the plan that a recovery's approver saw. No step returns it: the workflow assembles it."""

from collections.abc import Sequence
from itertools import takewhile

from replace_etcd.models.audit import AuditEvent, EventKind
from replace_etcd.models.plan import Plan
from replace_etcd.models.recovery_steps import TargetUpdated


def with_examined_plan(events: Sequence[AuditEvent], final: Plan | None) -> list[AuditEvent]:
    """Insert the examined plan after the last examination. `final` is the plan in the run's result, if any."""
    plan, position = None, 0
    # After a reset of the workflow a run plans again, so only the last plan counts.
    start = max((number for number, event in enumerate(events) if event.kind is EventKind.PLANNED), default=0)
    until_approval = takewhile(lambda event: event.kind is not EventKind.APPROVED, events[start:])
    for number, event in enumerate(until_approval, start):
        if event.kind is EventKind.PLANNED:
            plan, position = Plan.model_validate(event.data["plan"]), number
        elif plan and "target" in event.data.get("evidence", {}):
            plan, position = _after(TargetUpdated.model_validate(event.data["evidence"]), plan), number
    if plan is None or plan.recovery is None:
        return [*events]
    applied = final.checks if final else []
    checks = [check for check in plan.checks if not check.impact or check in applied]
    plan = plan.model_copy(update={"checks": checks, "actions": final.actions if final else plan.actions})
    last = events[position]
    data = {"plan": plan.model_dump(mode="json")}
    examined = last.model_copy(
        update={"kind": EventKind.PLANNED, "key": f"{last.key}:examined", "data": data}
    )
    return [*events[: position + 1], examined, *events[position + 1 :]]


def _after(examination: TargetUpdated, plan: Plan) -> Plan:
    found = {"recovery": examination.target, "diagnosis": examination.diagnosis or plan.diagnosis}
    return plan.with_checks(examination.checks).model_copy(update=found)

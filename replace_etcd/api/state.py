"""The current state of one replacement: from Temporal while it runs, afterwards from the audit."""

from __future__ import annotations

from datetime import datetime

from pydantic import Field

from replace_etcd.api.lookup import FoundRun, admin_cluster_of
from replace_etcd.api.services import Services
from replace_etcd.audit.views import NOT_RECORDED
from replace_etcd.models import Message
from replace_etcd.models.cluster_identity import ClusterIdentity
from replace_etcd.models.plan import Check, DrainedPod, Plan
from replace_etcd.models.result import Outcome, Progress, ReplacementResult, Step
from replace_etcd.temporal import replacements, search_attributes

FROM_PROGRESS = (
    "outcome",
    "steps",
    "current",
    "waiting_for",
    "choices",
    "deadline",
    "reason",
    "cluster",
    "verdicts",
    "actions",
    "drained",
)


class ReplacementState(Message):
    """The state of a replacement; `id` is its run id."""

    id: str = Field(examples=["019abc2e-8b1f-7c52-9d6e-2f4a6c0d9e11"])
    workflow_id: str = Field(examples=["replace-etcd.user-cluster-1"])
    user_cluster: str = ""
    replica: str | None = None
    incident: str | None = None
    requested_by: str | None = None
    approved_by: str | None = None
    running: bool
    worker: bool | None = Field(
        default=None,
        description="whether a worker answers for a running replacement; without a worker it does not progress",
    )
    phase: str | None = None
    outcome: Outcome | None = None
    reason: str = ""
    started_at: datetime
    finished_at: datetime | None = None
    current: str | None = None
    waiting_for: str | None = None
    choices: list[str] = []
    deadline: datetime | None = None
    steps: list[Step] = []
    cluster: ClusterIdentity | None = Field(
        default=None, exclude_if=lambda cluster: not cluster, description="the Kubernetes cluster of the plan"
    )
    verdicts: list[Check] = []
    actions: list[str] = Field(default=[], description="what the plan does, in this order")
    drained: list[DrainedPod] = Field(default=[], description="pods of the node, and whether each is evicted")
    result: ReplacementResult | None = None
    admin_cluster: str = Field(default="", exclude_if=lambda name: not name)
    action: str = Field(
        default="",
        exclude_if=lambda name: not name,
        description="only of a recovery: restore, undo or delete_old_data",
    )


async def state_of(services: Services, found: FoundRun) -> ReplacementState:
    """The state of a run that `lookup` has found."""
    if found.described is None:
        return _from_audit(found)
    if found.is_running:
        return await _of_running(services, found)
    return await _of_ended(services, found)


def _from_audit(found: FoundRun) -> ReplacementState:
    """The state from the audit alone, for a run that Temporal no longer has or while Temporal does not answer."""
    details = found.details
    assert details is not None  # noqa: S101 - a run that Temporal does not describe has details
    fields = details.replacement.model_dump(exclude={"run_id", "steps", "dry_run"})
    return ReplacementState(
        **fields | {"id": found.run_id},
        running=False,
        steps=[Step.model_validate(step.model_dump()) for step in details.steps],
        result=details.result,
    ).model_copy(update=_from_plan(details.plan))


async def _of_running(services: Services, found: FoundRun) -> ReplacementState:
    described = found.described
    run = replacements.handle(services.client, found.workflow_id, described.run_id if described else None)
    has_worker = described is not None and await replacements.has_worker(
        services.client, described.task_queue
    )
    progress = await replacements.progress(run) if has_worker else None
    state = await _from_search_attributes(services, found)
    state = state.model_copy(update={"worker": progress is not None})
    return state if progress is None else state.model_copy(update=_from_progress(progress))


def _from_progress(progress: Progress) -> dict[str, object]:
    return {name: getattr(progress, name) for name in FROM_PROGRESS} | {"phase": progress.phase.value}


def _from_plan(plan: Plan | None) -> dict[str, object]:
    if plan is None:
        return {}
    return {
        "cluster": plan.cluster,
        "verdicts": plan.checks,
        "actions": plan.actions,
        "drained": plan.drained,
    }


async def _of_ended(services: Services, found: FoundRun) -> ReplacementState:
    state = await _from_search_attributes(services, found)
    if found.details is not None and found.details.replacement.outcome is not None:
        from_temporal = {"phase": state.phase, "requested_by": state.requested_by}
        return _from_audit(found).model_copy(update=from_temporal)
    ending = await replacements.ending(replacements.handle(services.client, found.workflow_id, found.run_id))
    result = ending.result
    update: dict[str, object] = {"outcome": ending.outcome, "reason": ending.reason, "result": result}
    if result is not None:
        update |= {"outcome": result.outcome, "steps": result.steps} | _from_plan(result.plan)
    return state.model_copy(update=update)


async def _from_search_attributes(services: Services, found: FoundRun) -> ReplacementState:
    """The state that Temporal can report without a worker, completed from the audit."""
    described = found.described
    assert described is not None  # noqa: S101 - the caller has checked it
    known = described.typed_search_attributes
    view = found.details.replacement if found.details else None
    # Temporal may have shortened the incident.
    incident = (view.incident if view else None) or known.get(search_attributes.INCIDENT)
    return ReplacementState(
        id=found.run_id,
        workflow_id=found.workflow_id,
        user_cluster=known.get(search_attributes.USER_CLUSTER) or (view.user_cluster if view else ""),
        replica=known.get(search_attributes.FAILED_REPLICA) or (view.replica if view else None),
        incident=incident,
        requested_by=await replacements.requested_by(services.client, described)
        or (view.who_asked if view else NOT_RECORDED),
        approved_by=view.approved_by if view else None,
        running=found.is_running,
        phase=known.get(search_attributes.PHASE),
        started_at=described.start_time,
        finished_at=described.close_time,
        admin_cluster=admin_cluster_of(services, found),
        action=view.action if view else "",
    )

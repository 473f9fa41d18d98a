"""Sends an operator's answer to a running replacement: approve, decline, resolve, abort, or confirm-node-down.

The answer is attributed to the name of the token. Temporal keeps no trace of a rejected answer, so the audit records
it.
"""

from __future__ import annotations

from datetime import timedelta

import structlog
from pydantic import Field

from replace_etcd.api import lookup
from replace_etcd.api.authentication import Caller
from replace_etcd.api.lookup import FoundRun
from replace_etcd.api.problems import Problem, unavailable
from replace_etcd.api.services import Services, temporal_errors
from replace_etcd.audit.store import AuditUnavailable
from replace_etcd.models import Input, Message
from replace_etcd.models.recovery import RecoveryApproval
from replace_etcd.models.request import Approval, Choice, FreeText, NodeDown, Resolution, SignedReason, Who
from replace_etcd.temporal import replacements, search_attributes

IGNORED = "ignored: the name of the token is always used"


class ApprovalBody(Input):
    """The body of approve and decline."""

    comment: FreeText = ""
    confirm: FreeText | None = Field(
        default=None, description="to approve a recovery: the name of etcd's StatefulSet"
    )
    approver: Who | None = Field(default=None, description=IGNORED)


class ReasonBody(Input):
    """The body of abort."""

    reason: FreeText = ""
    by: Who | None = Field(default=None, description=IGNORED)


class NodeDownBody(ReasonBody):
    """The body of confirm-node-down."""

    out_of_service: bool = Field(
        default=False, description=NodeDown.model_fields["out_of_service"].description
    )


class ResolveBody(ReasonBody):
    """The body of resolve."""

    choice: Choice


class AnswerResponse(Message):
    """The response to an answer that the replacement has accepted."""

    replacement: str
    answer: str = Field(examples=["approve"])
    by: str


async def decide(
    services: Services, name: str, caller: Caller, *, update: str, verdict: ApprovalBody
) -> AnswerResponse:
    """Approve or decline; whoever requested a replacement cannot approve it."""
    found = await lookup.find(services, name)
    argument = Approval(approver=caller.name, comment=verdict.comment)
    if update == "approve" and found.is_recovery:
        argument = RecoveryApproval(**argument.model_dump(), confirm=verdict.confirm or "")
    elif update == "approve" and verdict.confirm is not None:
        raise Problem(
            422, "invalid-input", f"confirm approves a recovery, and {found.workflow_id} is a replacement"
        )
    if update == "approve" and _requested_by(found) == caller.name:
        what = "recovery" if found.is_recovery else "replacement"
        why = f"{caller.name} requested this {what}, so somebody else has to approve it"
        await _record_rejected(services, found, update, argument, why)
        raise Problem(403, "four-eyes", why)
    return await _send(services, found, caller, update, argument)


async def answer(
    services: Services, name: str, caller: Caller, update: str, body: ReasonBody
) -> AnswerResponse:
    """Abort, resolve, or confirm that the node is down."""
    found = await lookup.find(services, name)
    argument: Input = SignedReason(by=caller.name, reason=body.reason)
    if isinstance(body, NodeDownBody):
        argument = NodeDown(by=caller.name, reason=body.reason, out_of_service=body.out_of_service)
    if isinstance(body, ResolveBody):
        argument = Resolution(choice=body.choice, by=caller.name, reason=body.reason)
    return await _send(services, found, caller, update, argument)


def _requested_by(found: FoundRun) -> str | None:
    """Who requested the run: from its search attributes, or from the audit if no worker has begun the run."""
    described = found.described
    by = described.typed_search_attributes.get(search_attributes.REQUESTED_BY) if described else None
    return by or (found.details.replacement.requested_by if found.details else None)


async def _send(
    services: Services, found: FoundRun, caller: Caller, update: str, argument: Input
) -> AnswerResponse:
    run = replacements.handle(services.client, found.workflow_id, found.run_id)
    timeout = timedelta(seconds=services.settings.answer_seconds)
    try:
        async with temporal_errors():
            await replacements.answer(run, update, argument, within=timeout)
    except replacements.AnswerRejected as error:
        await _record_rejected(services, found, update, argument, str(error))
        raise Problem(409, "not-taken", str(error), replacement=found.run_id) from None
    except TimeoutError as error:
        raise unavailable(
            f"{error}, but a worker may still accept it; check the replacement before you retry"
        ) from None
    return AnswerResponse(replacement=found.run_id, answer=update, by=caller.name)


async def _record_rejected(
    services: Services, found: FoundRun, update: str, argument: Input, why: str
) -> None:
    said = argument.model_dump(mode="json")
    by = str(said.get("by") or said.get("approver"))
    try:
        await services.audit.ask(
            lambda store: store.record_rejected_update(
                workflow_id=found.workflow_id,
                run_id=found.run_id,
                update=update,
                by=by,
                why=why,
                said=said,
                admin_cluster=lookup.admin_cluster_of(services, found),
            )
        )
    except AuditUnavailable as error:
        structlog.get_logger().warning(
            "a rejected answer is not in the audit", update=update, by=by, reason=str(error)
        )

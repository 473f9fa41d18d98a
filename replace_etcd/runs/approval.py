"""Compares the effects of an approved plan with those of a later plan, for both kinds of run. No I/O.

The cluster may change while a run waits, so the run plans again before it acts. An approval covers what a plan does to
which member, volume, node and workload. Every other fact of the plan may change.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from replace_etcd.models.commands import ours
from replace_etcd.models.ending import CHANGED_SINCE_APPROVAL
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import DrainedPod
from replace_etcd.models.remedy import Remedy


@dataclass(frozen=True)
class Effects:
    """What a plan does. Each clause completes the sentence "the plan would …"."""

    purpose: str
    clauses: Sequence[str] = ()
    harms: Sequence[str] = ()
    """The clauses that a later plan may drop without a new approval."""
    identities: Mapping[str, str] = field(default_factory=dict)
    """The UID, member ID or digest of each object; empty if not known. The key is the message for a changed value."""


def differences(approved: Effects, now: Effects, *, has_begun: bool) -> list[str]:
    """Return one statement for each difference; an empty list if the approval still covers the plan.

    A run that `has_begun` has done a part of its plan, so dropped clauses do not count.
    """
    changed = [
        statement
        for statement, identity in now.identities.items()
        if identity and approved.identities.get(statement) not in (None, "", identity)
    ]
    if now.purpose != approved.purpose:
        return changed or [f"the plan would now {now.purpose}, and not {approved.purpose}"]
    before = [*approved.clauses, *approved.harms]
    added = [f"the plan would now {clause}" for clause in (*now.clauses, *now.harms) if clause not in before]
    dropped = [f"the plan would no longer {each}" for each in approved.clauses if each not in now.clauses]
    return [*changed, *added] if has_begun else [*changed, *added, *dropped]


def further_evictions(approved: Sequence[DrainedPod], now: Sequence[DrainedPod]) -> list[str]:
    """Return a statement for each pod to evict whose workload was not among the approved evictions."""
    shown = [pod for pod in approved if pod.evict]
    names = {(pod.namespace, pod.name) for pod in shown}
    workloads = {(pod.namespace, pod.workload) for pod in shown if pod.workload}
    return [
        f"the drain would now also evict pod {pod.namespace}/{pod.name}"
        for pod in now
        if pod.evict
        and not pod.has_ended
        and (pod.namespace, pod.name) not in names
        and (pod.namespace, pod.workload) not in workloads
    ]


def not_approved(statements: Sequence[str], namespace: str) -> Failure:
    """Say why a replacement does not act on its approval, with the command that asks for a new approval."""
    start = ours("start", user_cluster=namespace, require_approval=True, watch=True)
    remedy = Remedy.of("start again", start).then("approve the new plan")
    return Failure(cause=CHANGED_SINCE_APPROVAL, findings=[*statements], remedies=[remedy])

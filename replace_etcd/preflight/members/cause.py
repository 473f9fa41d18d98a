"""Preflight: checks that a replacement cures the diagnosed cause of the failure."""

from replace_etcd.diagnosis.evidence import MemberEvidence
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.models.etcd_diagnosis import Cause, Cure, Problem
from replace_etcd.preflight.state import Findings, PreflightState

NAME = "cause of the failure"
LOGS = "log of the failed member"
BY_AN_UNFINISHED_REPLACEMENT = (Cause.UNSCHEDULABLE, Cause.TERMINATING, Cause.STARTING, Cause.CONTAINER)
"""Causes that an unfinished replacement produces itself: by a cordon, an eviction, or a missing ConfigMap copy.

They hide why the member originally failed, and the resumed run repairs them.
"""
KEEPS_DATA = "read the member's log before you start; the old data is kept until the new member is a voter"
LOSES_DATA = (
    "read the member's log before you start; its emptyDir is deleted with the pod, so copy what you need"
)
GRANT_LOGS = (
    "grant the worker get on pods/log (see deploy/kubernetes/rbac.yaml); until then, read the log yourself"
)


def check_cause(state: PreflightState) -> None:
    """Refuse if the failed member's data may be intact and a new member would have the same problem.

    Once the member is removed, this check only warns, because the cluster needs the new member in any case.
    """
    found = state.diagnosis.of(state.replica) if state.diagnosis else None
    if found is None:
        return
    is_explained = state.resume is not None and found.cause in BY_AN_UNFINISHED_REPLACEMENT
    way_out = found.way_out or "find out why etcdctl cannot reach the member, then start again"
    if found.cause is Cause.UNKNOWN_ERROR:
        is_lost = data_ends_with_pod(state.pods.get(state.replica), state.container)
        state.findings.warn(NAME, str(found), LOSES_DATA if is_lost else KEEPS_DATA)
    elif found.cause.cure is Cure.REPLACE:
        state.findings.ok(NAME, str(found))
    elif is_explained:
        state.findings.ok(NAME, f"{found}, which is expected during an unfinished replacement")
    elif state.is_removed:
        state.findings.warn(NAME, str(found), way_out)
    else:
        state.findings.refuse(NAME, str(found), way_out)
    if state.diagnosis and found.cause.cure is not Cure.REPLACE and (is_explained or state.is_removed):
        summary = f"The replacement of {state.replica} is not finished, and {found}. A new run resumes the replacement."
        state.diagnosis = state.diagnosis.model_copy(update={"cure": Cure.REPLACE, "summary": summary})
    members = state.evidence.members if state.evidence and not state.is_removed else []
    # The permissions check already reports a missing permission to read logs.
    warn_of_unread_logs([member for member in members if not member.logs.is_forbidden], state.findings)


def refuse_if_no_member_is_the_cause(state: PreflightState) -> None:
    """Refuse if the cluster is unhealthy although no member has failed, for example because of a NOSPACE alarm."""
    diagnosis = state.diagnosis
    if diagnosis and diagnosis.way_out and not diagnosis.failed and state.record is None:
        state.findings.refuse(NAME, diagnosis.summary, diagnosis.way_out)


def refuse_if_majority_is_kept_apart(state: PreflightState) -> bool:
    """Refuse if a problem of the whole cluster explains why no majority answers, and return whether that is so."""
    diagnosis = state.diagnosis
    if len(state.statuses) >= quorum(state.voters) or not (diagnosis and diagnosis.way_out):
        return False
    is_scaled_down = state.evidence is not None and state.evidence.claims_without_replica
    if diagnosis.problem not in (Problem.EXPIRED_CERTIFICATE, Problem.NEVER_FORMED) and not is_scaled_down:
        return False
    state.findings.refuse(NAME, diagnosis.summary, diagnosis.way_out, fatal=True)
    return True


def warn_of_unread_logs(members: list[MemberEvidence], findings: Findings) -> None:
    """Warn about each member that was diagnosed without its log, and name the permission if that is what is missing."""
    for member in members:
        has_node = member.node is None or member.node.is_ready
        if member.logs.unread and has_node:
            way_out = GRANT_LOGS if member.logs.is_forbidden else "read the log yourself"
            findings.warn(LOGS, f"{member.name} is diagnosed without its log: {member.logs.unread}", way_out)

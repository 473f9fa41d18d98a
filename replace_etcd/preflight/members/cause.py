"""Preflight: whether a replacement cures what the diagnosis has found."""

from replace_etcd.diagnosis.evidence import MemberEvidence
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.preflight.state import Findings, PreflightState

NAME = "cause of the failure"
LOGS = "log of the failed member"
BY_AN_UNFINISHED_REPLACEMENT = (Cause.UNSCHEDULABLE, Cause.TERMINATING, Cause.STARTING, Cause.CONTAINER)
"""A cordon, an eviction or a missing copy of a ConfigMap hides why the member had failed, and the run repairs it."""
KEEPS_DATA = "read these lines before the start; the old data is kept until the new member has a vote"
GRANT_LOGS = (
    "grant the worker get of pods/log (deploy/kubernetes/rbac.yaml has it); until then, read the log yourself"
)


def check_cause(state: PreflightState) -> None:
    """Refuse if the data may be intact and a new member would meet the same problem.

    Once the member is removed nothing is refused for it: the cluster needs the new member in any case.
    """
    found = state.diagnosis.of(state.replica) if state.diagnosis else None
    if found is None:
        return
    is_explained = state.resume is not None and found.cause in BY_AN_UNFINISHED_REPLACEMENT
    way_out = found.way_out or "find out why etcdctl does not reach it, then start again"
    if found.cause is Cause.UNKNOWN_ERROR:
        state.findings.warn(NAME, str(found), KEEPS_DATA)
    elif found.cause.cure is Cure.REPLACE:
        state.findings.ok(NAME, str(found))
    elif is_explained:
        state.findings.ok(NAME, f"{found}, as is usual in an unfinished replacement")
    elif state.is_removed:
        state.findings.warn(NAME, str(found), way_out)
    else:
        state.findings.refuse(NAME, str(found), way_out)
    if state.diagnosis and found.cause.cure is not Cure.REPLACE and (is_explained or state.is_removed):
        summary = f"The replacement of {state.replica} is not finished, and {found}. It continues from there."
        state.diagnosis = state.diagnosis.model_copy(update={"cure": Cure.REPLACE, "summary": summary})
    members = state.evidence.members if state.evidence and not state.is_removed else []
    # The check of the rights names a right that is missing.
    warn_of_unread_logs([member for member in members if not member.logs.is_forbidden], state.findings)


def refuse_if_no_member_is_the_cause(state: PreflightState) -> None:
    """Refuse if every member answers and the etcd is not healthy all the same, as under the alarm NOSPACE."""
    diagnosis = state.diagnosis
    if diagnosis and diagnosis.way_out and not diagnosis.failed and state.record is None:
        state.findings.refuse(NAME, diagnosis.summary, diagnosis.way_out)


def warn_of_unread_logs(members: list[MemberEvidence], findings: Findings) -> None:
    """Warn that the diagnosis lacks a log that would have said more, and name the right if one is missing."""
    for member in members:
        has_node = member.node is None or member.node.is_ready
        if member.logs.unread and has_node:
            way_out = GRANT_LOGS if member.logs.is_forbidden else "read the log yourself"
            findings.warn(LOGS, f"{member.name} is diagnosed without its log: {member.logs.unread}", way_out)

"""Preflight: confirms that the failed member is silent, and that a replacement cures the cause of its failure."""

import time

from replace_etcd.diagnosis.remedies import way_to_ask
from replace_etcd.errors import CommandFailed
from replace_etcd.etcd.command_results import CommandOutcome, denial_in
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.etcd.survivors import LAST_PROBE_SECONDS, PROBE_SECONDS, Survivors, container_runs
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.models.plan import Findings
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.preflight.state import PreflightState

SILENT = "the failed member is silent"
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
GRANT_LOGS = "grant get on pods/log; until then, read the log yourself"


async def check_silence(state: PreflightState) -> None:
    """A trial: confirm from a survivor that the failed member does not answer, then check the cause of its failure."""
    has_answered = state.observed is not None and state.replica in state.observed.statuses
    if not state.is_removed and not has_answered:
        await _ask_from_a_survivor(state)
    check_cause(state)


async def _ask_from_a_survivor(state: PreflightState) -> None:
    """Probe the failed member's client URLs from a survivor, and refuse if the member answers.

    A member may be serving although an exec into its own pod fails. Probing a dead member takes the whole timeout. If
    the container was not running, the member is already known to have been down at the first query, so a shorter probe
    is enough to detect a recovery.
    """
    survivors = Survivors(state.tools)
    runs = container_runs(state.pods[state.replica], state.container)
    seconds = PROBE_SECONDS if runs else LAST_PROBE_SECONDS
    state.asked_in_vain_at = time.monotonic() if runs else state.asked_at
    for url in state.failed_member.client_urls:
        try:
            status = await survivors.status(state, state.survivors[0].pod, endpoint=url, seconds=seconds)
        except CommandFailed as error:
            if denial_in(str(error)):
                evidence = f"{url} answers, but denies its status: {error}"
                state.findings.refuse(SILENT, evidence, way_to_ask([str(error)]))
                return
            if state.cause is Cause.NOT_ASKED:
                _observe(state, ClusterHealth({}, {state.replica: CommandOutcome(error=error)}))
            continue
        if status.member_id == state.failed_member.id:
            _observe(state, ClusterHealth({state.replica: status}))
            state.findings.refuse(SILENT, f"{url} answers", "the member has recovered: nothing to replace")
            return
    state.findings.ok(SILENT, "a probe from a survivor confirms that the failed member does not answer")


def _observe(state: PreflightState, answer: ClusterHealth) -> None:
    if state.observed is not None:
        state.adopt(state.observed.with_answers(answer))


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
        resumed = {"cure": Cure.REPLACE, "summary": summary, "next": None}
        state.diagnosis = state.diagnosis.model_copy(update=resumed)
    members = state.observed.members if state.observed and not state.is_removed else []
    # The permissions check already reports a missing permission to read logs.
    warn_of_unread_logs([member for member in members if not member.logs.is_forbidden], state.findings)


def warn_of_unread_logs(members: list[MemberEvidence], findings: Findings) -> None:
    """Warn about each member that was diagnosed without its log, and name the permission if that is what is missing."""
    for member in members:
        has_node = member.node is None or member.node.is_ready
        if member.logs.unread and has_node and not (member.status and member.status.is_healthy_voter):
            way_out = GRANT_LOGS if member.logs.is_forbidden else "read the log yourself"
            findings.warn(LOGS, f"{member.name} is diagnosed without its log: {member.logs.unread}", way_out)

"""The warning about survivors whose etcd container started recently."""

from datetime import UTC, datetime, timedelta

from replace_etcd.models.plan import Findings, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import Survivor
from replace_etcd.preflight.members.survivors import check_starts
from replace_etcd.preflight.state import PreflightState
from tests.support.scripted_etcd import ScriptedEtcd


def started(minutes_ago: float = 0.0, **restarts: int) -> PreflightState:
    """Return a state whose survivors started `minutes_ago`, with the given restart count for each pod."""
    since = (datetime.now(UTC) - timedelta(minutes=minutes_ago)).isoformat()
    request = ReplacementRequest(user_cluster="user-cluster-1")
    state = PreflightState(ScriptedEtcd().tools(), request, Findings(), container="etcd")
    for name, count in restarts.items():
        pod = name.replace("_", "-")
        running = {"name": "etcd", "restartCount": count, "state": {"running": {"startedAt": since}}}
        state.pods[pod] = {"status": {"containerStatuses": [running]}}
        state.survivors.append(Survivor(pod=pod, pod_uid="uid", member_id="1"))
    return state


def test_start_time_is_read_from_the_container_found_in_the_template() -> None:
    """The settings name a different container, as happens with other products."""
    state = started(minutes_ago=120, kube_etcd_0=1)
    check_starts(state)
    (check,) = state.findings.checks
    assert check.verdict is Verdict.OK
    assert "120 min ago" in check.evidence


def test_only_a_container_that_was_restarted_has_a_previous_log() -> None:
    state = started(kube_etcd_0=0, kube_etcd_2=1)
    check_starts(state)
    (check,) = state.findings.checks
    assert check.verdict is Verdict.WARN
    assert "logs kube-etcd-0 -c etcd;" in check.way_out
    assert "logs kube-etcd-2 -c etcd --previous;" in check.way_out

"""Checks the demo's report for what its exit code 0 promises."""

from typing import Any

LAST_STEP = "delete_replacement_record"


def holds(report: dict[str, Any]) -> None:
    """Check the promise with the report alone."""
    assert report["outcome"] == "replaced"
    assert report["workflow_id"] == "replace-etcd.user-cluster-1"
    assert (report["lost_writes"], report["survivor_restarts"]) == (0, 0)
    assert (report["lost_leases"], report["missed_events"]) == (0, 0)
    assert report["acknowledged_writes"] > 100
    assert report["pdb_restored"] is True
    assert report["seconds_without_pdb"] == 0
    assert (report["initial_cluster_state"], report["update_strategy"]) == ("new", "RollingUpdate")
    assert report["node_schedulable"] is True
    assert [(member["started"], member["learner"]) for member in report["members"]] == [(True, False)] * 3
    assert report["steps"][0]["name"] == "preflight"
    assert report["steps"][-1]["name"] == LAST_STEP

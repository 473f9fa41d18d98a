"""Which versions are refused, and which conditions of a user cluster indicate an upgrade or another change."""

import pytest

from replace_etcd.kubernetes.cluster import Object
from replace_etcd.kubernetes.objects import UserCluster
from replace_etcd.models.plan import Verdict
from replace_etcd.replacement.preflight.admin_cluster import (
    check_user_cluster,
    check_version,
    unclear_conditions,
    work_under_way,
)


def refused(kubernetes, owner):
    checks = [
        *check_version(kubernetes),
        *check_user_cluster(owner and UserCluster({"metadata": {}, **owner})),
    ]
    return [check.evidence for check in checks if check.verdict is Verdict.REFUSE]


@pytest.mark.parametrize("kubernetes", ["v1.22.0", "v1.27.4-gke.1600", "v2.0.0", "unknown"])
@pytest.mark.parametrize("release", ["1.31.200-gke.58", "1.16.0", None])
def test_supported_and_unknown_versions_are_accepted(kubernetes: str, release: str | None) -> None:
    assert refused(kubernetes, {"spec": {"gkeOnPremVersion": release}}) == []


def test_unsupported_versions_are_refused() -> None:
    assert refused("v1.21.14-gke.2", {"spec": {"gkeOnPremVersion": "1.32.0-gke.9"}}) == [
        "the cluster has v1.21.14-gke.2, and evictions by policy/v1 need 1.22 or newer",
        "the user cluster has release 1.32.0-gke.9, and kubeception ended with 1.31",
    ]
    assert len(refused("v1.9.0", None)) == 1


@pytest.mark.parametrize("spec", [{"gkeOnPremVersion": "1.32.0-gke.9"}, {"enableControlplaneV2": True}])
def test_cluster_without_kubeception_is_referred_to_the_vendors_support(spec) -> None:
    checks = check_user_cluster(UserCluster({"metadata": {}, "spec": spec}))
    (refusal,) = [check for check in checks if check.verdict is Verdict.REFUSE]
    assert "Contact Google's Cloud Customer Care" in refusal.remedy


def owner(
    *conditions: Object, generation: int = 1, observed: int | None = None, **metadata: str
) -> UserCluster:
    status: Object = {"conditions": list(conditions)}
    if observed is not None:
        status["observedGeneration"] = observed
    return UserCluster({"metadata": {"generation": generation, **metadata}, "status": status})


def condition(kind: str, status: str, reason: str = "") -> Object:
    return {"type": kind, "status": status, "reason": reason}


READY = condition("Ready", "True", "ClusterRunning")


@pytest.mark.parametrize(
    "kind",
    [
        "Reconciling",
        "Upgrading",
        "ClusterUpgrading",
        "Updating",
        "Progressing",
        "Deleting",
        "UpgradeInProgress",
    ],
)
def test_a_true_progress_condition_indicates_a_change(kind: str) -> None:
    (sign,) = work_under_way(owner(READY, condition(kind, "True", "Whatever")))
    assert kind in sign
    assert work_under_way(owner(READY, condition(kind, "False"))) == []


@pytest.mark.parametrize("reason", ["Upgrading", "ReconcileInProgress", "ClusterUpdating", "MasterCreating"])
def test_not_ready_because_of_an_upgrade_indicates_a_change(reason: str) -> None:
    assert work_under_way(owner(condition("Ready", "False", reason)))


@pytest.mark.parametrize("reason", ["EtcdUnhealthy", "ReconcileFailed", ""])
def test_not_ready_for_another_reason_is_unclear(reason: str) -> None:
    """A failed etcd replica may be that reason."""
    found = owner(condition("Ready", "False", reason))
    assert work_under_way(found) == []
    assert unclear_conditions(found)


def test_an_unobserved_generation_indicates_a_change() -> None:
    assert work_under_way(owner(READY, generation=4, observed=3)) == [
        "its controller has observed generation 3, not yet 4"
    ]
    assert work_under_way(owner(READY, generation=4, observed=4)) == []


def test_a_deletion_timestamp_indicates_a_change() -> None:
    assert work_under_way(owner(READY, deletionTimestamp="2026-01-01T00:00:00Z"))


@pytest.mark.parametrize("kind", ["Ready", "ClusterRunning", "NodePoolsRunning", "Stalled"])
def test_an_unknown_condition_is_unclear_and_a_running_cluster_is_idle(kind: str) -> None:
    assert unclear_conditions(owner(condition(kind, "Unknown")))
    at_rest = owner(READY, condition("ClusterRunning", "True"), condition("NodePoolsRunning", "True"))
    assert work_under_way(at_rest) == []
    assert unclear_conditions(at_rest) == []


def test_a_cluster_without_conditions_is_unclear() -> None:
    assert unclear_conditions(UserCluster({"metadata": {}})) == ["it reports no conditions"]

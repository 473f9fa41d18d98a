"""Versions on which a replacement could not be finished are refused, and others are accepted."""

import pytest

from replace_etcd.kubernetes.objects import UserCluster
from replace_etcd.models.plan import Verdict
from replace_etcd.preflight.objects import check_version
from replace_etcd.preflight.user_cluster import check_user_cluster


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

"""Versions on which a replacement could not be finished are refused, and others are accepted."""

from unittest.mock import AsyncMock

import pytest

from replace_etcd.cluster import USER_CLUSTER
from replace_etcd.models.plan import Findings, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.stages import check_admin_cluster
from replace_etcd.preflight.state import PreflightState
from tests.support.scripted_etcd import ScriptedEtcd


async def refused(kubernetes, owner):
    cluster = ScriptedEtcd()
    cluster.version = AsyncMock(return_value=kubernetes)
    cluster.objects[USER_CLUSTER.plural, "user-cluster-1"] = owner and {"metadata": {}, **owner}
    state = PreflightState(cluster.tools(), ReplacementRequest(user_cluster="user-cluster-1"), Findings())
    await check_admin_cluster(state)
    return [check.evidence for check in state.findings.checks if check.verdict is Verdict.REFUSE]


@pytest.mark.parametrize("kubernetes", ["v1.22.0", "v1.27.4-gke.1600", "v2.0.0", "unknown"])
@pytest.mark.parametrize("release", ["1.31.200-gke.58", "1.16.0", None])
async def test_supported_and_unknown_versions_are_accepted(kubernetes: str, release: str | None) -> None:
    assert await refused(kubernetes, {"spec": {"gkeOnPremVersion": release}}) == []


async def test_unsupported_versions_are_refused() -> None:
    assert await refused("v1.21.14-gke.2", {"spec": {"gkeOnPremVersion": "1.32.0-gke.9"}}) == [
        "the cluster has v1.21.14-gke.2, and evictions by policy/v1 need 1.22 or newer",
        "the user cluster has release 1.32.0-gke.9, and kubeception ended with 1.31",
    ]
    assert len(await refused("v1.9.0", None)) == 1

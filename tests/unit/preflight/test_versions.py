"""Versions on which a replacement could not be finished are refused, and others are not mentioned."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from replace_etcd.models.plan import Findings
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.stateful_set.versions import check_versions
from replace_etcd.settings import Settings


async def refused(kubernetes: str, owner: dict[str, Any] | None) -> list[str]:
    async def version() -> str:
        return kubernetes

    async def get(_: object, name: str, namespace: str) -> dict[str, Any] | None:
        assert (name, namespace) == ("user-cluster-1", "user-cluster-1-gke-onprem-mgmt")
        return owner

    tools = SimpleNamespace(cluster=SimpleNamespace(version=version, get=get), settings=Settings())
    state = SimpleNamespace(tools=tools, findings=Findings(), user_cluster="user-cluster-1")
    await check_versions(cast(PreflightState, state))
    return [check.evidence for check in state.findings.checks]


@pytest.mark.parametrize("kubernetes", ["v1.22.0", "v1.27.4-gke.1600", "v2.0.0", "unknown"])
@pytest.mark.parametrize("release", ["1.31.200-gke.58", "1.16.0", None])
async def test_supported_and_unknown_versions_add_no_check(kubernetes: str, release: str | None) -> None:
    assert await refused(kubernetes, {"spec": {"gkeOnPremVersion": release}}) == []


async def test_unsupported_versions_are_refused() -> None:
    assert await refused("v1.21.14-gke.2", {"spec": {"gkeOnPremVersion": "1.32.0-gke.9"}}) == [
        "the admin cluster has v1.21.14-gke.2, and evictions by policy/v1 need 1.22 or newer",
        "the user cluster has release 1.32.0-gke.9, and kubeception ended with 1.31",
    ]
    assert len(await refused("v1.9.0", None)) == 1

"""Refuses versions of the admin cluster and of the user cluster on which a replacement could not be finished."""

import re

from replace_etcd.cluster import USER_CLUSTER
from replace_etcd.errors import Forbidden
from replace_etcd.preflight.state import PreflightState

Version = tuple[int, int]
OLDEST_KUBERNETES: Version = (1, 22)
"""The first Kubernetes version that accepts a policy/v1 Eviction."""
NEWEST_RELEASE: Version = (1, 31)
"""The last release of GKE on-prem with kubeception."""


async def check_versions(state: PreflightState) -> None:
    """Refuse an unsupported Kubernetes version or GKE on-prem release. Supported or unknown versions add no check."""
    kubernetes = await state.tools.cluster.version()
    if (parse_version(kubernetes) or OLDEST_KUBERNETES) < OLDEST_KUBERNETES:
        evidence = f"the admin cluster has {kubernetes}, and evictions by policy/v1 need 1.22 or newer"
        state.findings.refuse("Kubernetes version", evidence, "upgrade the admin cluster first")

    namespace = state.user_cluster + state.tools.settings.management_namespace_suffix
    try:
        owner = await state.tools.cluster.get(USER_CLUSTER, state.user_cluster, namespace)
    except Forbidden:  # reported by the check for kubeception
        return
    release = str(((owner or {}).get("spec") or {}).get("gkeOnPremVersion") or "")
    if (parse_version(release) or NEWEST_RELEASE) > NEWEST_RELEASE:
        evidence = f"the user cluster has release {release}, and kubeception ended with 1.31"
        way_out = (
            "this procedure is for kubeception clusters only: follow the vendor's page for Controlplane V2"
        )
        state.findings.refuse("release of GKE on-prem", evidence, way_out)


def parse_version(text: str) -> Version | None:
    """Return major and minor of `v1.34.4` or `1.29.0-gke.1456`; None for anything else."""
    found = re.match(r"v?(\d+)\.(\d+)", text)
    return (int(found[1]), int(found[2])) if found else None

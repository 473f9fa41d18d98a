"""Preflight: which StatefulSet has the etcd of the user cluster.

It is the one that the request names, by itself or by its pod, else that of the settings, else the only one with etcd.
"""

from dataclasses import dataclass

from replace_etcd.cluster import STATEFUL_SET, Object
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.toolbox import Toolbox

CHECK_NAMESPACE = "check user_cluster; it is the namespace of the user cluster in the admin cluster"
NAME_ONE = "name one of them: --stateful-set NAME, or stateful_set in the request"


@dataclass
class FoundEtcd:
    """The StatefulSet; without one, why it is not known, and the way out."""

    stateful_set: Object | None
    why_not: str = ""
    way_out: str = CHECK_NAMESPACE


async def find_stateful_set(
    tools: Toolbox, namespace: str, *, named: str | None = None, replica: str | None = None
) -> FoundEtcd:
    """Look for the StatefulSet called `named`; without a name, for the replica's, then for the others."""
    if named is None and replica is not None and (own := await _of_replica(tools, namespace, replica)):
        return FoundEtcd(own)
    name = named or tools.settings.stateful_set
    if found := await tools.cluster.get(STATEFUL_SET, name, namespace):
        return FoundEtcd(found)
    try:
        there = await tools.cluster.find(STATEFUL_SET, namespace)
    except Forbidden:
        there = []  # the worker needs no right to list them
    etcds = [(etcd, one) for one in there if (etcd := read_etcd(one))]
    if len(etcds) == 1 and named is None:
        return FoundEtcd(etcds[0][1])
    return _not_found(namespace, name, [etcd for etcd, _ in etcds])


async def _of_replica(tools: Toolbox, namespace: str, replica: str) -> Object | None:
    """Return the StatefulSet of a pod by the pod's name, if it has etcd."""
    name = replica.rpartition("-")[0]
    if name == tools.settings.stateful_set:
        return None
    try:
        found = await tools.cluster.get(STATEFUL_SET, name, namespace)
    except Forbidden:
        return None
    return found if found and read_etcd(found) else None


def _not_found(namespace: str, name: str, etcds: list[HostedEtcd]) -> FoundEtcd:
    evidence = f"there is no StatefulSet {namespace}/{name}"
    if not etcds:
        return FoundEtcd(None, evidence)
    names = [f"{one.name} ({one.recognised_as})" if one.recognised_as else one.name for one in etcds]
    return FoundEtcd(None, f"{evidence}, but etcd in {', '.join(names)}", NAME_ONE)

"""Finds the StatefulSet that runs the user cluster's etcd.

In order of preference: the StatefulSet that the request names, directly or through a replica; the StatefulSet in the
settings; the only StatefulSet in the namespace that runs etcd.
"""

from dataclasses import dataclass, field

from replace_etcd.diagnosis.observation.reading import if_permitted
from replace_etcd.diagnosis.observation.starts import container_with_etcd, runs_no_etcd
from replace_etcd.kubernetes.cluster import NAMESPACE, STATEFUL_SET
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.shapes.hosted_etcd import container_name, is_evident, read_etcd
from replace_etcd.kubernetes.shapes.pod_template import FlagNotSet
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.models.invalid import did_you_mean
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.runs.toolbox import Toolbox

CHECK_NAMESPACE = "check the namespace, and the cluster: kubectl config current-context"
NAME_ONE = "name the StatefulSet to use: --stateful-set NAME, or stateful_set in the request"


@dataclass(frozen=True)
class FoundEtcd:
    """The result of the lookup: the StatefulSet, or the reason why none was found and the remedy."""

    stateful_set: StatefulSet | None
    why_not: str = ""
    remedy: str = CHECK_NAMESPACE
    several: list[StatefulSet] = field(default_factory=list)
    """The etcd StatefulSets of the namespace, if there are several and the request names none."""
    begun_exists: bool | None = None
    """If another StatefulSet has an unfinished replacement, whether that StatefulSet still exists."""


async def namespace_exists(tools: Toolbox, namespace: str) -> bool:
    """Whether the namespace exists; `Forbidden` if this identity may not read that."""
    return await tools.cluster.get(NAMESPACE, namespace) is not None


async def find_stateful_set(
    tools: Toolbox, namespace: str, *, named: str | None = None, replica: str | None = None
) -> FoundEtcd:
    """Find the StatefulSet `named`; without a name, the replica's, the configured or the only etcd StatefulSet."""
    if named is None and replica is not None and (own := await _of_replica(tools, namespace, replica)):
        return FoundEtcd(own)
    name = named or tools.settings.stateful_set
    if found := await tools.cluster.get(STATEFUL_SET, name, namespace):
        return FoundEtcd(found)
    listed = await if_permitted(tools.cluster.find(STATEFUL_SET, namespace)) or []
    etcds = [(etcd, one) for one in listed if (etcd := await confirmed_etcd(tools, one))]
    etcds = etcds or [(etcd, one) for one in listed if (etcd := await hidden_etcd(tools, one))]
    if len(etcds) == 1 and named is None:
        return FoundEtcd(etcds[0][1])
    names = ", ".join(
        f"{one.name} ({one.recognised_as})" if one.recognised_as else one.name for one, _ in etcds
    )
    if etcds and named is None:
        evidence = f"etcd runs in several StatefulSets of {namespace}: {names}"
        return FoundEtcd(None, evidence, NAME_ONE, [one for _, one in etcds])
    evidence = f"there is no StatefulSet {namespace}/{name}"
    if etcds:
        near = did_you_mean(name, [one.name for one, _ in etcds])
        return FoundEtcd(None, f"{evidence}, but etcd runs in {names}{near}", NAME_ONE)
    everywhere = await if_permitted(tools.cluster.find(STATEFUL_SET)) or []
    others = {stateful_set.namespace for stateful_set in everywhere if read_etcd(stateful_set)} - {namespace}
    return FoundEtcd(None, evidence + did_you_mean(namespace, others))


async def find_requested(tools: Toolbox, request: ReplacementRequest, begun: str | None) -> FoundEtcd:
    """Find the request's StatefulSet. If that is not `begun`, which has an unfinished replacement, return none."""
    namespace, replica = request.user_cluster, request.failed_replica
    named = request.stateful_set or (None if replica else begun)
    found = await find_stateful_set(tools, namespace, named=named, replica=replica)
    if begun and (found.stateful_set.name != begun if found.stateful_set else named == begun):
        return FoundEtcd(None, begun_exists=bool(await tools.cluster.get(STATEFUL_SET, begun, namespace)))
    return found


async def _of_replica(tools: Toolbox, namespace: str, replica: str) -> StatefulSet | None:
    """Return the StatefulSet whose name the replica's name begins with, if that StatefulSet runs etcd."""
    name = replica.rpartition("-")[0]
    if name == tools.settings.stateful_set:
        return None
    found = await if_permitted(tools.cluster.get(STATEFUL_SET, name, namespace))
    return found if found and (read_etcd(found) or await hidden_etcd(tools, found)) else None


async def confirmed_etcd(tools: Toolbox, stateful_set: StatefulSet) -> HostedEtcd | None:
    """Describe the etcd that a manifest shows. If only an image or a port suggests etcd, one pod is asked."""
    etcd = read_etcd(stateful_set)
    if etcd is None or is_evident(stateful_set):
        return etcd
    pods = await if_permitted(pods_of(tools, stateful_set)) or []
    return None if await runs_no_etcd(tools.cluster, pods, etcd.container) else etcd


async def hidden_etcd(tools: Toolbox, stateful_set: StatefulSet) -> HostedEtcd | None:
    """Describe an etcd of which the manifest shows nothing. That takes an exec, so it is the last resort."""
    pods = await if_permitted(pods_of(tools, stateful_set)) or []
    name = await container_with_etcd(tools.cluster, stateful_set.template, pods)
    return read_etcd(stateful_set, seen_in=name) if name else None


async def find_container(tools: Toolbox, stateful_set: StatefulSet) -> str:
    """Return the name of etcd's container; `NotFound` if neither the manifest nor a pod shows it."""
    try:
        return container_name(stateful_set, tools.settings.container)
    except FlagNotSet:
        if etcd := await hidden_etcd(tools, stateful_set):
            return etcd.container
        raise

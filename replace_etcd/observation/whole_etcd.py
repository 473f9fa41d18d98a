"""Reads the objects in which a cause of the whole etcd may lie: the headless Service, and earlier pod templates."""

from dataclasses import replace

from replace_etcd.cluster import SERVICE, AdminCluster
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.held_back_pods import REVISION
from replace_etcd.observation.reading import or_unread
from replace_etcd.observation.value import CLOSED_BY_PEER, NOT_NEEDED, MemberEvidence, Observation

NOT_RESOLVED = "no such host"


async def with_service_and_templates(cluster: AdminCluster, observed: Observation) -> Observation:
    """Add these objects if they could explain why a member does not serve. A healthy etcd costs no request."""
    failed = [each for each in observed.members if each.name not in observed.following]
    has_alarm = any(status.errors for status in observed.statuses.values())
    if has_alarm or not observed.has_majority or any(map(_may_lack_a_name, failed)):
        observed = await with_service(cluster, observed)
    metadata = observed.stateful_set["metadata"]
    if not failed or metadata.get("generation", 1) == 1:
        return observed
    # Check the permission first, so that no forbidden request appears in the API server's audit log.
    if not await cluster.permitted("list", "apps", REVISION.plural, observed.namespace):
        return observed
    found = await cluster.find(REVISION, observed.namespace)
    own = [
        each
        for each in found
        if any(owner["uid"] == metadata["uid"] for owner in each["metadata"].get("ownerReferences") or [])
    ]
    return replace(observed, revisions=sorted(own, key=lambda each: each["revision"], reverse=True))


def _may_lack_a_name(member: MemberEvidence) -> bool:
    log = member.logs.current
    return NOT_RESOLVED in log or (member.is_running and any(words in log for words in CLOSED_BY_PEER))


async def with_service(cluster: AdminCluster, observed: Observation) -> Observation:
    """Add the headless Service, unless it has been read."""
    name = observed.stateful_set["spec"].get("serviceName")
    if not name or observed.service is not NOT_NEEDED:
        return observed
    read = cluster.get(SERVICE, name, observed.namespace)
    return replace(observed, service=await or_unread(f"Service {name}", read, Forbidden))

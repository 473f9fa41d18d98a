"""Reads what would revert an edit of the StatefulSet: the tools that have marked it, and Argo CD's Applications."""

from http import HTTPStatus

from replace_etcd.kubernetes.argo_cd import APPLICATION, ARGO_CD, UNKNOWN, applies, state_of, tracked_by
from replace_etcd.kubernetes.cluster import STATEFUL_SET, AdminCluster, Kind
from replace_etcd.kubernetes.edits.field_owners import healers_of
from replace_etcd.kubernetes.objects import ArgoApplication, Resource, StatefulSet
from replace_etcd.models.errors import ClusterError
from replace_etcd.models.healer import Healer
from replace_etcd.steps.toolbox import Toolbox


async def read_healers(tools: Toolbox, stateful_set: StatefulSet) -> list[Healer]:
    """Return the healers in the order in which to pause them. Parents come first: they would end a child's pause."""
    healers = healers_of(stateful_set)
    kind: Kind[Resource] = STATEFUL_SET
    child: Resource = stateful_set
    while parent := await _application_of(tools.cluster, kind, child):
        state = state_of(parent)
        read = Healer(name=f"{ARGO_CD}'s Application {state.namespace}/{state.name}", application=state)
        healers = [healer for healer in healers if healer.name != ARGO_CD]
        if any(healer.name == read.name for healer in healers):  # an Application may apply itself
            break
        # Argo CD marks every Application, so such a mark counts only if another Application tracks this one.
        above = [healer for healer in healers_of(parent) if healer.name != ARGO_CD or tracked_by(parent)]
        healers, kind, child = [*above, read, *healers], APPLICATION, parent
    return healers


async def _application_of(
    cluster: AdminCluster, kind: Kind[Resource], found: Resource
) -> ArgoApplication | None:
    """Return the Application that applies the object; None without the permission, or if it is in another cluster."""
    namespace, _, name = tracked_by(found).rpartition("/")
    if name in ("", UNKNOWN):
        return None
    try:
        named = await cluster.find(APPLICATION, namespace or None, fields=f"metadata.name={name}")
    except ClusterError as error:
        if error.status in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
            return None
        raise
    applying = [application for application in named if applies(application, kind, found)]
    return applying[0] if len(applying) == 1 else None

"""Finds the workloads that use an etcd: those whose options, variables or ConfigMaps name one of its Services."""

import json
import re
from dataclasses import dataclass, field
from http import HTTPStatus

from replace_etcd.cluster import (
    CONFIG_MAP,
    CRON_JOB,
    DAEMON_SET,
    DEPLOYMENT,
    SERVICE,
    STATEFUL_SET,
    AdminCluster,
    Kind,
)
from replace_etcd.errors import ClusterError, Forbidden
from replace_etcd.kubernetes.edits.scale import size_of
from replace_etcd.kubernetes.objects import ConfigMap, Container, PodTemplate, StatefulSet, Workload
from replace_etcd.kubernetes.pods.new_pod import required_keys
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.kubernetes.shapes.known_shapes import recognise
from replace_etcd.models.recovery import Client

SCALABLE: dict[str, Kind[Workload]] = {kind.kind: kind for kind in (DEPLOYMENT, STATEFUL_SET)}


@dataclass
class Clients:
    """What uses an etcd."""

    to_stop: list[Client] = field(default_factory=list)
    others: list[str] = field(default_factory=list)
    """Clients that cannot be scaled, or that this identity may not patch."""
    not_searched: list[str] = field(default_factory=list)


async def find_clients(
    cluster: AdminCluster, stateful_set: StatefulSet, container: Container, port: int
) -> Clients:
    """Search every namespace; without that permission, etcd's own."""
    namespace, found = stateful_set.namespace, Clients()
    services = "|".join(map(re.escape, await _services_of(cluster, stateful_set)))
    from_anywhere = rf"(?<![\w-])(?:{services})\.{re.escape(namespace)}(?![\w-])"
    known = recognise(stateful_set, container)[0].clients
    from_inside = rf"{from_anywhere}|{'' if known else f'(?<![a-z0-9-])(?:{services})'}:{port}\b"
    config_maps: dict[str, ConfigMap] = {}
    for kind in (*SCALABLE.values(), DAEMON_SET, CRON_JOB):
        for workload in await _workloads(cluster, kind, namespace, found):
            is_inside, text = workload.namespace == namespace, _options(workload.template)
            if is_inside:
                text += await _config_maps(cluster, namespace, workload.template, config_maps)
            uses_etcd = re.search(from_inside if is_inside else from_anywhere, text)
            is_etcd = kind is STATEFUL_SET and read_etcd(StatefulSet(workload)) is not None
            if not is_etcd and (uses_etcd or (is_inside and workload.name in known)):
                await _add(cluster, kind, workload, found)
    return found


async def _add(cluster: AdminCluster, kind: Kind[Workload], workload: Workload, found: Clients) -> None:
    namespace, name = workload.namespace, workload.name
    client = Client(kind=kind.kind, namespace=namespace, name=name, replicas=size_of(workload))
    is_scalable = kind.kind in SCALABLE
    if not (is_scalable and await cluster.permitted("patch", kind.group, kind.plural, namespace, name=name)):
        found.others.append(str(client))
    elif client.replicas:
        found.to_stop.append(client)


async def _services_of(cluster: AdminCluster, stateful_set: StatefulSet) -> list[str]:
    labels = stateful_set.template.labels
    try:
        services = await cluster.find(SERVICE, stateful_set.namespace)
    except Forbidden:
        services = []
    selectors = {service.name: service.selector for service in services}
    selecting = [name for name, wanted in selectors.items() if wanted and wanted.items() <= labels.items()]
    return sorted({*(selecting or [stateful_set.name]), stateful_set.service_name or stateful_set.name})


async def _workloads(
    cluster: AdminCluster, kind: Kind[Workload], namespace: str, found: Clients
) -> list[Workload]:
    try:
        return [workload async for page in cluster.pages(kind) for workload in page]
    except Forbidden:
        try:
            inside = await cluster.find(kind, namespace)
        except Forbidden:
            found.not_searched.append(f"{kind.kind}s")
            return []
    except ClusterError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return []  # the API server does not serve this kind
    found.not_searched.append(f"{kind.kind}s of other namespaces")
    return inside


def _options(template: PodTemplate) -> str:
    return json.dumps([container.only("command", "args", "env") for container in template.all_containers])


async def _config_maps(
    cluster: AdminCluster, namespace: str, template: PodTemplate, read: dict[str, ConfigMap]
) -> str:
    names = [name for kind, name in required_keys(template) if kind == CONFIG_MAP.kind]
    for name in set(names) - set(read):
        try:
            read[name] = await cluster.get(CONFIG_MAP, name, namespace) or ConfigMap()
        except Forbidden:
            read[name] = ConfigMap()
    return "\n".join(text for name in names for text in read[name].data.values())

"""Caches reads of the admin cluster during one preflight, because several checks read the same objects."""

from typing import Any, cast

from replace_etcd.cluster import NODE, AdminCluster, Kind, Object
from replace_etcd.runtime.node_list import NodeList


def read_once(cluster: AdminCluster, nodes: NodeList) -> AdminCluster:
    """Wrap the cluster client so that it reads each list only once."""
    return cast(AdminCluster, _ReadOnce(cluster, nodes))


class _ReadOnce:
    def __init__(self, cluster: AdminCluster, nodes: NodeList) -> None:
        self._cluster = cluster
        self._nodes = nodes
        self._found: dict[tuple[Kind, str | None, str | None, str | None], list[Object]] = {}

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    async def find(
        self,
        kind: Kind,
        namespace: str | None = None,
        *,
        fields: str | None = None,
        labels: str | None = None,
    ) -> list[Object]:
        asked = (kind, namespace, fields, labels)
        if asked not in self._found:
            self._found[asked] = await (
                self._nodes.read(self._cluster)
                if asked == (NODE, None, None, None)
                else self._cluster.find(kind, namespace, fields=fields, labels=labels)
            )
        return self._found[asked]

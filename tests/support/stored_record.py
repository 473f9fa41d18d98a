"""The record in the admin cluster, and what tests change in it behind a step's back."""

from __future__ import annotations

from replace_etcd.cluster import CONFIG_MAP, NODE, Object
from replace_etcd.kubernetes.edits.cordon import EXCLUSIVE
from replace_etcd.models.record import Record
from tests.support.activity_bench import SETTINGS, Bench


async def read(bench: Bench) -> tuple[Object, Record]:
    config_map = await bench.cluster.get(CONFIG_MAP, SETTINGS.record, bench.target.user_cluster)
    assert config_map is not None
    return config_map, Record.from_data(config_map["data"])


async def write(bench: Bench, **changes: object) -> None:
    config_map, record = await read(bench)
    data = record.model_copy(update=changes).to_data()
    await bench.cluster.replace(CONFIG_MAP, config_map | {"data": data})


async def is_cordoned(bench: Bench) -> bool:
    node = await bench.cluster.get(NODE, bench.target.node)
    assert node is not None
    return bool(node["spec"].get("unschedulable"))


async def give_to(bench: Bench, other: str) -> None:
    """Another user cluster's replacement has the node."""
    change = [{"op": "add", "path": "/metadata/annotations", "value": {EXCLUSIVE: other}}]
    await bench.cluster.patch(NODE, bench.target.node, None, change)

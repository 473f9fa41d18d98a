"""Reads the record and the node of an `ActivityHarness`, and changes them between steps."""

from contextlib import suppress

from replace_etcd.kubernetes.cluster import CONFIG_MAP, NAMESPACE, NODE
from replace_etcd.kubernetes.edits.cordon import NODE_LOCK
from replace_etcd.kubernetes.objects import Object
from replace_etcd.models.errors import Conflict
from replace_etcd.models.record import Record
from replace_etcd.stored import record_from
from tests.support.activity_harness import SETTINGS, ActivityHarness


async def read(harness: ActivityHarness) -> tuple[Object, Record]:
    config_map = await harness.cluster.get(CONFIG_MAP, SETTINGS.record, harness.target.user_cluster)
    assert config_map is not None
    return config_map, record_from(config_map["data"])


async def write(harness: ActivityHarness, **changes: object) -> None:
    config_map, record = await read(harness)
    data = record.model_copy(update=changes).to_data()
    await harness.cluster.replace(CONFIG_MAP, config_map | {"data": data})


async def is_cordoned(harness: ActivityHarness) -> bool:
    node = await harness.cluster.get(NODE, harness.target.node)
    assert node is not None
    return bool(node["spec"].get("unschedulable"))


async def give_to(harness: ActivityHarness, other: str) -> None:
    """Mark the node as locked by the replacement of another user cluster, whose namespace exists."""
    with suppress(Conflict):
        await harness.cluster.create(NAMESPACE, {"metadata": {"name": other}})
    change = [{"op": "add", "path": "/metadata/annotations", "value": {NODE_LOCK: other}}]
    await harness.cluster.patch(NODE, harness.target.node, None, change)

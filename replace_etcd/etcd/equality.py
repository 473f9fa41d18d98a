"""Establishes whether members have the same data, before a replacement deletes the old data of a large etcd.

The preflight compares such an etcd only by a sample, which can prove a difference, but never equality. If two survivors
differ, the old data is the only evidence of which survivor is right.
"""

from collections.abc import Sequence
from functools import partial

from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.etcdctl import answer_of
from replace_etcd.etcd.health import read_statuses
from replace_etcd.etcd.keyspace import compare_in_full
from replace_etcd.models.steps import DataCompared
from replace_etcd.runs.toolbox import Toolbox

TRIES = 3
BASE_SECONDS = 120
"""The time limit of a comparison, apart from the time that each member may take to read its database."""


async def compare_pods(tools: Toolbox, target: Place, pods: Sequence[str]) -> DataCompared:
    """Compare all data of these pods' members, without blocking their clients. A failed request does not raise."""
    etcd = EtcdClient(tools)
    health = await read_statuses(etcd, target, pods, tries=TRIES)
    if health.silent:
        return DataCompared(why_incomplete=f"no status from {health.why_silent}")
    seconds = BASE_SECONDS + len(pods) * etcd.seconds_to_read(target)
    answer = await answer_of(
        partial(compare_in_full, etcd, target, health.statuses, seconds=seconds), tries=TRIES
    )
    if (compared := answer.value) is None:
        return DataCompared(why_incomplete=answer.words)
    if compared.difference:
        return DataCompared(difference=str(compared.difference))
    if not compared.is_complete:
        return DataCompared(why_incomplete=compared.why_incomplete or compared.agreement)
    return DataCompared(is_equal=True, note=compared.agreement)

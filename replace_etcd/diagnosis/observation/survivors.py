"""Asks the survivors for the alarms, the users and a comparison of their data, unless the observation has those."""

from replace_etcd.diagnosis.observation.access import ReachedBy
from replace_etcd.diagnosis.observation.value import Observation, Unread
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import USER_LIST, Alarm
from replace_etcd.etcd.keyspace import compare_data, comparison_of
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.models.errors import CommandFailed, NotYet
from replace_etcd.models.large_database import DataComparison
from replace_etcd.runs.toolbox import Toolbox


async def read_alarms(tools: Toolbox, observed: Observation, pod: str) -> list[Alarm]:
    """Return the alarms of the cluster; the member in `pod` is asked only if the observation has none."""
    if observed.majority.alarms is not None:
        return observed.majority.alarms
    return await EtcdClient(tools).alarms_by(ReachedBy.of(observed), pod)


async def read_user_list(tools: Toolbox, observed: Observation, pod: str) -> CommandResult:
    """Return the answer to `user list`, which shows whether `etcdctl` has root's permissions."""
    return await EtcdClient(tools).ask(ReachedBy.of(observed), pod, USER_LIST)


async def compare_survivors(
    tools: Toolbox, observed: Observation, pods: list[str]
) -> DataComparison | Unread:
    """Return the comparison of these pods' members; `Unread` if the members are too busy for that."""
    hashes = observed.majority.hashes or {}
    if set(pods) <= set(hashes):
        return comparison_of({pod: hashes[pod] for pod in pods})
    sample = observed.majority.sample
    if sample and sample.pods == set(pods):
        return sample
    statuses = {pod: observed.statuses[pod] for pod in pods}
    try:
        return await compare_data(EtcdClient(tools), ReachedBy.of(observed), statuses)
    except (NotYet, CommandFailed) as error:
        return Unread("the data", str(error))

"""Asks the survivors what the observation of their etcd has not settled."""

from replace_etcd.cluster import CommandResult
from replace_etcd.errors import CommandFailed, NotYet
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import USER_LIST, Alarm
from replace_etcd.etcd.keyspace import read_hashes
from replace_etcd.models.hashes import HashKv
from replace_etcd.observation.access import ReachedBy
from replace_etcd.observation.value import Observation, Unread
from replace_etcd.toolbox import Toolbox


async def read_alarms(tools: Toolbox, observed: Observation, pod: str) -> list[Alarm]:
    """Return the alarms of the cluster; the member in `pod` is asked only if the observation has none."""
    if observed.majority.alarms is not None:
        return observed.majority.alarms
    return await EtcdClient(tools).alarms_by(ReachedBy.of(observed), pod)


async def read_user_list(tools: Toolbox, observed: Observation, pod: str) -> CommandResult:
    """Return the answer to `user list`, which shows whether `etcdctl` has root's permissions."""
    return await EtcdClient(tools).ask(ReachedBy.of(observed), pod, USER_LIST)


async def read_data_hashes(
    tools: Toolbox, observed: Observation, pods: list[str]
) -> dict[str, HashKv] | Unread:
    """Return the `hashkv` of each pod's member at one revision; `Unread` if the members are too busy for that."""
    hashes = observed.majority.hashes or {}
    if not set(pods) <= set(hashes):
        try:
            hashes = await read_hashes(EtcdClient(tools), ReachedBy.of(observed), pods)
        except (NotYet, CommandFailed) as error:
            return Unread("the data hashes", str(error))
    return {pod: hashes[pod] for pod in pods}

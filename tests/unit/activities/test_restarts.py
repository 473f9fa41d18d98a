"""Which pods a repair deletes, and in which order."""

from types import SimpleNamespace

import pytest

from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.etcd.serving import Serving
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.models.repair import Repair
from replace_etcd.recovery.repair.rollout import Restarts
from replace_etcd.recovery.repair.state import EtcdState
from tests.unit.diagnosis.examples import BACK_OFF, NAMES, pod, running

WITH_DATA = "a2 [logterm: 2, index: 49] sent MsgPreVote request to a0 at term 2"
STALE = dict.fromkeys(NAMES, "old")


async def due(restarts, *members):
    """A member is the UID of its pod, and its log; without a log, its container has crashed."""
    logs = {name: log for name, (_, log) in zip(NAMES, members, strict=True)}

    async def read_log(_, name, *__, **___):
        return logs[name]

    restarts.tools = SimpleNamespace(cluster=SimpleNamespace(read_log=read_log))
    pods = {
        name: pod(running() if log else BACK_OFF, metadata={"name": name, "uid": uid})
        for name, (uid, log) in zip(NAMES, members, strict=True)
    }
    return await restarts._due(
        EtcdState(StatefulSet(), pods, Serving(ClusterHealth({}), {}, []), "etcd", {}), STALE
    )


def restarts_of_three():
    return Restarts(None, None, SimpleNamespace(voters=3, user_cluster="tenant"))


async def test_member_with_data_runs_again_before_the_others_restart():
    restarts, others = restarts_of_three(), [("old", ""), ("old", "preparing")]
    assert await due(restarts, *others, ("old", WITH_DATA)) == NAMES[2:]
    assert await due(restarts, *others, ("new", "preparing")) == []
    assert await due(restarts, *others, ("new", WITH_DATA)) == NAMES[:2]


async def test_minority_without_data_restarts_with_the_others():
    assert await due(restarts_of_three(), ("old", ""), ("old", WITH_DATA), ("old", WITH_DATA)) == NAMES


@pytest.mark.parametrize(
    ("voters", "together", "stays"), [(1, True, False), (2, True, True), (1, False, True)]
)
async def test_hook_that_removes_its_member_runs_only_in_the_last_voter(voters, together, stays):
    restarts, deleted = restarts_of_three(), []
    restarts.target.repair = Repair(sentence="", hook="runs `member remove`")

    async def delete(found):
        deleted.append(found)

    restarts._delete_pod = delete
    hooked = pod(running())
    hooked["spec"]["containers"] = [
        {"name": "etcd", "lifecycle": {"preStop": {"exec": {"command": ["leave"]}}}}
    ]
    state = EtcdState(
        StatefulSet(), {"etcd-0": hooked}, Serving(ClusterHealth({}), {}, [object()] * voters), "etcd", {}
    )
    staying = await restarts._delete_stuck(state, ["etcd-0"], together=together)
    assert (bool(staying), bool(deleted)) == (stays, not stays)


@pytest.mark.parametrize(
    ("has_scripts", "count", "is_stuck"), [(False, 3, True), (True, 3, False), (True, 5, True)]
)
def test_start_script_may_fail_more_often_before_its_pod_counts_as_stuck(has_scripts, count, is_stuck):
    restarts = Restarts(None, None, SimpleNamespace(has_start_scripts=has_scripts))
    state = EtcdState(
        StatefulSet(),
        {"etcd-0": pod(BACK_OFF, restarts=count)},
        Serving(ClusterHealth({}), {}, []),
        "etcd",
        {},
    )
    assert restarts._is_stuck(state, "etcd-0") is is_stuck

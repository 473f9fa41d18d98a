"""A rollback restarts a recovered member only if every voter is healthy and its pod can be rescheduled."""

from contextlib import nullcontext
from datetime import timedelta
from typing import Any

import pytest
from temporalio.testing import ActivityEnvironment

from activities.replacement import restart
from activities.replacement.restart import RestartActivities
from replace_etcd.etcd import survivors
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.etcd.template import StatefulSetTemplate
from replace_etcd.kubernetes.cluster import NODE, POD, CommandResult, now_of
from replace_etcd.kubernetes.cluster import STATEFUL_SET as STATEFUL_SETS
from replace_etcd.kubernetes.edits.cordon import HOLDER_PREFIX
from replace_etcd.membership import stop_guard
from replace_etcd.membership.recovery_marker import remove_marker
from replace_etcd.models.errors import (
    CannotStart,
    ConnectionLost,
    NotSent,
    NotStarted,
    NotYet,
    ReplacementError,
    Unreachable,
)
from replace_etcd.models.failure import Failure
from replace_etcd.models.steps import LeftInPlace
from replace_etcd.runs.step import step
from tests.support.doubles.recheck import TARGET
from tests.support.doubles.three_pods import STATEFUL_SET, FakeAdminCluster, FakeAttempt, pod
from tests.support.etcd.scripted_etcd import NAMES

FAILED = TARGET.replica
NODE_OF_FAILED = f"node-of-{FAILED}"


FLAG = TARGET.flag.model_copy(
    update={"original": "--initial-cluster-state=new", "existing": "--initial-cluster-state=existing"}
)


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the waits for conditions that never become true in these tests."""
    monkeypatch.setattr(restart, "SAFE_TO_RESTART_SECONDS", 0.3)
    monkeypatch.setattr(stop_guard, "OBSTACLE_SECONDS", 0.0)

    async def why_cannot_start(tools, _target, replica):
        """The lab's tests have the trials of the next pod."""
        node = await tools.cluster.get(NODE, f"node-of-{replica}")
        return Failure(cause="its node is cordoned") if node["spec"].get("unschedulable") else None

    monkeypatch.setattr(stop_guard, "why_own_pod_cannot_start", why_cannot_start)
    monkeypatch.setattr(survivors, "PROBE_PAUSE_SECONDS", 0.0)


async def restarted(cluster: FakeAdminCluster) -> LeftInPlace:
    activities, attempt = RestartActivities(cluster.tools()), FakeAttempt()
    target = TARGET.model_copy(update={"flag": FLAG, "node": NODE_OF_FAILED})
    running = cluster.of(POD, FAILED)

    @step(start_to_close_timeout=timedelta(minutes=1))
    async def restarting() -> LeftInPlace:
        return await activities._restart_if_safe(attempt, target, running)  # type: ignore[arg-type]

    return await ActivityEnvironment().run(restarting)


def serving() -> FakeAdminCluster:
    cluster = FakeAdminCluster()
    cluster.members[1].answers = True
    return cluster


async def test_pod_is_restarted_if_every_voter_is_healthy() -> None:
    cluster = serving()
    done = await restarted(cluster)
    assert (cluster.deleted, done.left) == ([f"uid-of-{FAILED}"], [])


async def test_leadership_is_moved_before_a_restart() -> None:
    cluster = serving()
    for member in cluster.members:
        member.leader = cluster.members[1].id
    await restarted(cluster)
    assert (cluster.asked[-1], cluster.deleted) == (f"{FAILED} move-leader a", [f"uid-of-{FAILED}"])


async def test_pod_is_not_deleted_if_a_survivor_does_not_answer() -> None:
    cluster = serving()
    cluster.members[2].answers = False
    done = await restarted(cluster)
    assert cluster.deleted == []
    assert "runs with --initial-cluster-state=existing and is not restarted" in done.left[0]


async def test_pod_is_not_deleted_if_it_could_not_be_rescheduled() -> None:
    cluster = serving()
    cluster.of(NODE, NODE_OF_FAILED)["spec"]["unschedulable"] = True
    done = await restarted(cluster)
    assert (cluster.deleted, len(done.left)) == ([], 1)


async def test_update_strategy_is_not_restored_if_it_would_restart_the_serving_member() -> None:
    cluster = serving()
    template = {
        "metadata": STATEFUL_SET["metadata"] | {"name": "kube-etcd", "resourceVersion": "1", "generation": 1},
        "spec": {"selector": {}, "updateStrategy": {"type": "OnDelete"}},
        "status": {"updateRevision": "2", "observedGeneration": 1},
    }
    cluster.objects[STATEFUL_SETS.plural, "kube-etcd"] = STATEFUL_SET | template
    for name in NAMES:
        cluster.of(POD, name)["metadata"]["labels"] = {
            "controller-revision-hash": "1" if name == FAILED else "2"
        }
    attempt: Any = FakeAttempt()
    target = TARGET.model_copy(update={"flag": FLAG, "update_strategy": {"type": "RollingUpdate"}})
    assert await StatefulSetTemplate(cluster.tools()).restore_strategy(attempt, target) == [FAILED]


async def test_own_cordon_is_lifted_for_the_restart() -> None:
    cluster = serving()
    ours = {HOLDER_PREFIX + TARGET.user_cluster: "cordoned"}
    cluster.objects[NODE.plural, NODE_OF_FAILED] = {
        "metadata": {"uid": TARGET.node_uid, "resourceVersion": "1", "annotations": ours},
        "spec": {"unschedulable": True},
    }
    await restarted(cluster)
    assert cluster.deleted == [f"uid-of-{FAILED}"]
    assert not cluster.of(NODE, NODE_OF_FAILED)["spec"]["unschedulable"]


@pytest.mark.parametrize(
    ("state", "answers", "error", "serves"),
    [
        ("running", True, None, True),
        ("running", False, None, True),
        ("running, not Ready", False, None, False),
        ("running", True, NotStarted("exec was refused with 403"), True),
        ("running", True, Unreachable("its node agent does not answer"), True),
        ("waiting", True, ConnectionLost("container not found"), False),
    ],
)
async def test_running_member_that_cannot_be_queried_counts_as_serving(
    state: str, answers: bool, error: ReplacementError | None, serves: bool
) -> None:
    cluster = FakeAdminCluster()
    cluster.members[1].answers, cluster.error = answers, error
    found = pod(FAILED, state=state.partition(",")[0])
    found["status"]["conditions"][0]["status"] = str("not Ready" not in state)

    @step(start_to_close_timeout=timedelta(minutes=1))
    async def asking() -> LeftInPlace:
        may = await Survivors(cluster.tools()).may_serve(TARGET, found)
        return LeftInPlace(note=str(may))

    assert (await ActivityEnvironment().run(asking)).note == str(serves)


async def test_query_that_was_not_sent_is_raised_for_a_retry() -> None:
    """`NotSent` proves nothing about the member. Without a retry, the rollback would needlessly skip the restart."""
    cluster = FakeAdminCluster()
    cluster.error = NotSent("the rate limit has no turn")

    @step(start_to_close_timeout=timedelta(minutes=1))
    async def asking() -> LeftInPlace:
        return LeftInPlace(
            note=str(await Survivors(cluster.tools()).may_serve(TARGET, pod(FAILED, state="running")))
        )

    with pytest.raises(NotSent):
        await ActivityEnvironment().run(asking)


@pytest.mark.parametrize(
    ("option", "age", "waits"), [("yes", 10, True), ("yes", 60, False), ("no", 10, False)]
)
async def test_start_script_that_may_delete_data_has_to_find_its_peers_by_name(option, age, waits):
    cluster = serving()
    container = {"name": "kube-etcd", "env": [{"name": "ETCD_DISASTER_RECOVERY", "value": option}]}
    template = {"template": {"spec": {"containers": [container]}}}
    cluster.objects[STATEFUL_SETS.plural, "kube-etcd"] = STATEFUL_SET | {
        "spec": STATEFUL_SET["spec"] | template
    }
    for name in NAMES:
        started = now_of(cluster) - timedelta(seconds=age if name == NAMES[0] else 3600)
        cluster.of(POD, name)["status"]["containerStatuses"][0]["state"] = {
            "running": {"startedAt": str(started)}
        }
    target = TARGET.model_copy(update={"has_start_scripts": True})
    with pytest.raises(NotYet, match=f"former address of {NAMES[0]}") if waits else nullcontext():
        await stop_guard.until_safe_to_stop(cluster.tools(), target, FAILED, stop_guard.Stop.NEW_POD)


async def test_marker_of_the_start_scripts_keeps_a_member_from_stopping(monkeypatch):
    cluster = serving()
    option = {"name": "ETCD_DISASTER_RECOVERY", "value": "yes"}
    container = {"name": "kube-etcd", "env": [option], "volumeMounts": [{"mountPath": "/snapshots"}]}
    template = {"template": {"spec": {"containers": [container]}}, "updateStrategy": {"type": "OnDelete"}}
    metadata = STATEFUL_SET["metadata"] | {"name": "kube-etcd"}
    cluster.objects[STATEFUL_SETS.plural, "kube-etcd"] = {
        "metadata": metadata,
        "spec": STATEFUL_SET["spec"] | template,
    }
    for name in NAMES:
        cluster.of(POD, name)["spec"]["containers"] = [container]
        cluster.of(POD, name)["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = (
            "2020-01-01T00:00Z"
        )
    files, ask_etcd = {"/snapshots/.disaster_recovery"}, cluster.execute

    async def execute(*place, seconds):
        if place[-1][0] != "sh":
            return await ask_etcd(*place, seconds=seconds)
        program, *_, file = place[-1][-1].split()
        if program == "rm":
            files.discard(file)
        return CommandResult(exit_code=int(file in files), stdout="", stderr="")

    monkeypatch.setattr(cluster, "execute", execute)
    tools, target = cluster.tools(), TARGET.model_copy(update={"has_start_scripts": True})
    with pytest.raises(CannotStart, match="disaster_recovery exists"):
        await stop_guard.until_safe_to_stop(tools, target, FAILED, stop_guard.Stop.NEW_POD)
    await remove_marker(tools, FakeAttempt(), target)
    await stop_guard.until_safe_to_stop(tools, target, FAILED, stop_guard.Stop.NEW_POD)


@pytest.mark.parametrize(
    ("log", "age", "waits"),
    [("in the background", 600, True), ("** Starting etcd **", 10, False), ("", 10, True), ("", 600, False)],
)
async def test_etcd_that_a_start_script_will_stop_again_does_not_count(monkeypatch, log, age, waits):
    cluster = serving()
    started = {"running": {"startedAt": str(now_of(cluster) - timedelta(seconds=age))}}
    cluster.of(POD, NAMES[0])["status"] = {"containerStatuses": [{"name": "kube-etcd", "state": started}]}

    async def read_log(*_, **__):
        return log

    monkeypatch.setattr(cluster, "read_log", read_log, raising=False)
    target = TARGET.model_copy(update={"has_start_scripts": True})
    with pytest.raises(NotYet, match=f"{NAMES[0]} still starts") if waits else nullcontext():
        await stop_guard.until_safe_to_stop(cluster.tools(), target, FAILED, stop_guard.Stop.NEW_POD)

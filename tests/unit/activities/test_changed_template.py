"""No step of a recovery stops or starts a member for a template that has changed since the plan."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from activities.recovery import departed, held_back, workloads
from replace_etcd.kubernetes.cluster import CONFIG_MAP, POD
from replace_etcd.membership import stop_guard
from replace_etcd.membership.stop_rules import Stop
from replace_etcd.models.errors import CannotStart, PreconditionFailed
from replace_etcd.models.phase import Phase
from replace_etcd.models.planned_template import PlannedTemplate
from replace_etcd.models.repair import Repair
from replace_etcd.recovery.planned_template import CHANGED, _digest, _digest_of
from tests.support.doubles.three_pods import FakeAttempt
from tests.unit.membership.cluster import PODS, Cluster, target_with
from tests.unit.membership.serving import serving_of


class FirstChange(Exception):
    """The step has passed its checks."""


def planned(cluster, **fields):
    target = target_with(**fields)
    digest = _digest(cluster.stateful_set.template, target)
    config_maps = {"options": _digest_of(cluster.of(CONFIG_MAP, "options")["data"])}
    return target.model_copy(update={"template": PlannedTemplate(digest=digest, config_maps=config_maps)})


def change_template(cluster):
    cluster.template["containers"][0]["args"] = ["--snapshot-count=1e+06"]


def input_of(target):
    return SimpleNamespace(target=target, pod="etcd-2", fence=SimpleNamespace(phase=Phase.STOPPING))


@pytest.fixture
def cluster(monkeypatch):
    change = AsyncMock(side_effect=FirstChange)
    for module in (departed, held_back, workloads):
        monkeypatch.setattr(module, "fenced", lambda *_: nullcontext(FakeAttempt()))
    monkeypatch.setattr(workloads, "until_safe_to_stop_all", AsyncMock())
    monkeypatch.setattr(workloads, "until_none_may_serve_unseen", AsyncMock())
    monkeypatch.setattr(workloads, "guarded_patch", change)
    monkeypatch.setattr(held_back, "held_back_in", Mock())
    monkeypatch.setattr(held_back, "publish_all_pods", change)
    monkeypatch.setattr(held_back, "create_held_back_pods", change)
    monkeypatch.setattr(departed, "with_few_attempts", nullcontext)
    monkeypatch.setattr(departed, "ask_voters", AsyncMock(return_value=Mock()))
    monkeypatch.setattr(departed.Learner, "own_pod", change)
    serving = serving_of({pod: set() for pod in PODS})
    monkeypatch.setattr(stop_guard, "read_serving", AsyncMock(return_value=serving))
    monkeypatch.setattr(stop_guard, "OBSTACLE_SECONDS", 0)
    return Cluster()


@pytest.mark.parametrize(
    ("activities", "name"),
    [
        (workloads.RecoveryWorkloadActivities, "stop_members"),
        (held_back.RecoveryHeldBackActivities, "start_held_back_pods"),
        (departed.RecoveryLearnerActivities, "start_learner"),
    ],
)
async def test_step_refuses_before_its_first_change(cluster, activities, name):
    step, input = getattr(activities, name).__wrapped__, input_of(planned(cluster))
    with pytest.raises(FirstChange):
        await step(activities(cluster.tools()), input)
    change_template(cluster)
    with pytest.raises(PreconditionFailed, match=CHANGED):
        await step(activities(cluster.tools()), input)


async def test_each_held_back_pod_needs_the_planned_template(cluster):
    steps, target = held_back.RecoveryHeldBackActivities(cluster.tools()), planned(cluster)
    cluster.remove(POD, "etcd-2")
    with pytest.raises(FirstChange):
        await steps._create(FakeAttempt(), target, "etcd-2")
    change_template(cluster)
    with pytest.raises(PreconditionFailed, match=CHANGED):
        await steps._create(FakeAttempt(), target, "etcd-2")


@pytest.mark.parametrize("stop", [Stop.HAND_OVER, Stop.NEW_POD, Stop.NEW_MEMBER, Stop.SAME_POD])
async def test_guard_refuses_each_stop_that_leads_to_a_new_pod(cluster, stop):
    target = planned(cluster, repair=Repair(sentence=""))
    await stop_guard.until_safe_to_stop(cluster.tools(), target, "etcd-2", stop)
    change_template(cluster)
    with nullcontext() if stop is Stop.SAME_POD else pytest.raises(CannotStart, match=CHANGED):
        await stop_guard.until_safe_to_stop(cluster.tools(), target, "etcd-2", stop)


async def test_guard_refuses_a_restart_with_a_changed_config_map(cluster):
    tools, target = cluster.tools(), planned(cluster, repair=Repair(sentence=""))
    serving = await stop_guard.until_safe_to_stop(tools, target, "etcd-2", Stop.NEW_POD)
    cluster.add(CONFIG_MAP, "options", data={"level": "loud"})
    with pytest.raises(CannotStart, match="changed ConfigMap options"):
        await stop_guard.until_safe_to_stop(tools, target, "etcd-2", Stop.NEW_POD)
    with pytest.raises(CannotStart, match="changed ConfigMap options"):
        await stop_guard.until_safe_to_restart_together(tools, target, PODS, Stop.NEW_POD, serving)

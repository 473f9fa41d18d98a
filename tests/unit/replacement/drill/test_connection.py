"""A drill's Pod lacks the labels that a Service selects, so a NetworkPolicy may cut that Pod off on some nodes."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models import changed
from replace_etcd.models.errors import NotYet
from replace_etcd.models.plan import Check
from replace_etcd.replacement.drill import pods
from replace_etcd.settings import Settings
from tests.support.scripted.script import TARGET


async def test_snapshot_is_tried_for_a_member_after_one_whose_pod_was_cut_off(monkeypatch, tmp_path):
    taken = Check.ok(pods.SNAPSHOT, "it is complete")
    monkeypatch.setattr(pods, "must_reach_survivors", AsyncMock(side_effect=[NotYet("no answer"), None]))
    monkeypatch.setattr(pods.PodTrials, "_snapshot", AsyncMock(return_value=[taken]))
    trials = pods.PodTrials(SimpleNamespace(selectors=[{"app": "etcd"}]))
    attempt = SimpleNamespace(tools=SimpleNamespace(settings=Settings(snapshot_dir=tmp_path)))
    input = SimpleNamespace(target=changed(TARGET, pod_labels={"app": "etcd"}))

    (cut_off,) = await trials._use_network(attempt, input, Pod())
    assert "and the snapshot: no answer" in cut_off.evidence
    assert taken in await trials._use_network(attempt, input, Pod())

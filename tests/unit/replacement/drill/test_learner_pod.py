"""The drill finds an admission that treats the learner Pod unlike the member's pod, which rolls a replacement back."""

from types import SimpleNamespace

import pytest

from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.errors import Forbidden
from replace_etcd.replacement.drill.pods import _compare_learner_pod
from tests.support.scripted.script import TARGET

OWN = Pod(
    {
        "metadata": {"name": TARGET.replica, "labels": {"controller-revision-hash": "a"}},
        "spec": {"containers": [{"name": TARGET.container, "image": "etcd"}]},
    }
)
LEARNER = OWN.with_metadata({"name": "learner"})


def as_other_user(pod):
    return pod.with_spec({"securityContext": {"runAsUser": 7}})


def over_quota(_):
    raise Forbidden(403, "Forbidden", "exceeded quota")


@pytest.mark.parametrize(
    ("admit", "verdict", "said"),
    [
        (lambda pod: pod, "ok", "like"),
        (as_other_user, "refuse", "runAsUser is 7"),
        (over_quota, "warn", "only once the member's pod has stopped"),
    ],
)
async def test_the_learner_pod_is_compared_as_it_is_admitted(admit, verdict, said):
    async def create(_, pod, __, *, dry_run):
        assert dry_run
        return admit(pod) if pod is LEARNER else pod

    tools = SimpleNamespace(cluster=SimpleNamespace(create=create))
    learner = SimpleNamespace(own=OWN, stopped=OWN, target=TARGET, manifests=lambda: [LEARNER])
    (check,) = await _compare_learner_pod(tools, learner)
    assert (check.verdict, said in check.evidence) == (verdict, True)

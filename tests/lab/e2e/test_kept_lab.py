"""The lab that a pytest worker keeps must be like a new lab for each test."""

import pytest

from lab.client import LabError
from lab.fixture.names import NAMESPACE
from lab.options import LabOptions
from lab.real_nodes.models import Reset
from tests.support.backends.kept_lab import inventory
from tests.support.backends.lab import lab_backend

pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.kept_lab,
    pytest.mark.needs("namespaces", "kubernetes"),
    pytest.mark.timeout(600),
]
LEFT = {"metadata": {"name": "left"}}
NOT_RESTORED = {
    "a cluster role": lambda kube: kube.create("clusterroles", LEFT),
    "a namespace": lambda kube: kube.create("namespaces", LEFT),
    "an object in a system namespace": lambda kube: kube.create("configmaps", LEFT, "kube-system"),
    "a node's label": lambda kube: kube.patch("nodes", "node-1", {"metadata": {"labels": {"left": "yes"}}}),
    "an edited role": lambda kube: kube.patch("clusterroles", "system:basic-user", {"rules": []}),
}


async def test_lab_is_reset_for_the_next_test_and_ended_if_a_reset_would_leave_something(tmp_path):
    async with lab_backend(LabOptions()) as first:
        await first.kube.create("configmaps", LEFT, NAMESPACE)
        await first.kube.patch("nodes", "node-1", {"spec": {"unschedulable": True}})
        await first.lab.destroy("kube-etcd-1", "corrupt-wal")

    async with lab_backend(LabOptions(pod_management="Parallel")) as second:
        assert second.lab.kubeconfig == first.lab.kubeconfig
        assert await second.kube.find("configmaps", "left", NAMESPACE) is None
        assert (await second.lab.objects()).unschedulable_nodes == []
        assert [member.healthy for member in (await second.lab.status()).members] == [True] * 3
        stateful_set = await second.kube.get("statefulsets", "kube-etcd", NAMESPACE)
        assert stateful_set["spec"]["podManagementPolicy"] == "Parallel"
        with pytest.raises(LabError, match="keep their release of etcd"):
            await second.lab.reset(Reset(options={"etcd": tmp_path}))

        for name, leave in NOT_RESTORED.items():
            before = await inventory(second.lab)
            await leave(second.kube)
            assert await inventory(second.lab) != before, name
    assert not second.lab.layout.directory.exists()

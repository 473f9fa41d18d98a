"""A person with an empty home, and a model of an admin cluster whose requests a test can hold."""

import pytest

from tests.support.backends.model import model_backend
from tests.support.clients.local_mode import hold, person
from tests.support.faults.nodes import ModelCluster
from tests.support.faults.proxy import Rule, answers, on


class Etcd:
    """An etcd with a failed member."""

    def __init__(self, backend, cluster, before):
        self.namespace, self.cluster, self._before = cluster.namespace, cluster, before
        self._rules = backend.proxy.rules[self.namespace] = []

    def hold(self, words):
        return hold(self._rules, words)

    def forbid(self, path):
        self._rules.append(Rule(on(path=path), answers(403), times=None))

    def allow_all(self):
        self._rules.clear()

    async def is_replaced(self):
        now = await self._is_restored()
        assert len(self.cluster.removed) == 1
        assert [member.is_started_voter for member in now.members] == [True] * 3
        acknowledged, read = await self.cluster.writes()
        assert all(acknowledged <= keys for keys in read.values())

    async def is_untouched(self):
        now = await self._is_restored()
        assert (now.members, now.on_disk) == (self._before.members, self._before.on_disk)

    async def _is_restored(self):
        now = await self.cluster.read_cluster_state()
        assert (now.budget, now.template, now.unschedulable) == (
            self._before.budget,
            self._before.template,
            False,
        )
        assert now.marks == ()
        return now


@pytest.fixture
async def backend(tmp_path):
    async with model_backend(tmp_path, ModelCluster) as running:
        yield running


@pytest.fixture
def failed(backend):
    async def fail(**how):
        cluster = await backend.failed_cluster("Parallel", **how)
        return Etcd(backend, cluster, await cluster.read_cluster_state())

    return fail


@pytest.fixture
async def etcd(failed):
    return await failed()


@pytest.fixture
async def ann(backend, tmp_path):
    async with person(tmp_path, backend.worker_kubeconfig) as somebody:
        yield somebody

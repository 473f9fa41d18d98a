"""A local run that a release has left suspended is continued from its state directory."""

import json

import pytest

from tests.support.backends.model import model_backend
from tests.support.clients.local_mode import person
from tests.support.faults.nodes import ModelCluster
from tests.support.releases.kept import releases_with, stored_by, unpack

pytestmark = [pytest.mark.tier("all"), pytest.mark.timeout(600)]


@pytest.mark.parametrize("release", releases_with("local"))
async def test_run_that_was_killed_after_the_removal_is_finished(release, tmp_path):
    stored = stored_by(release, "local")
    state = json.loads(stored["admin_cluster.json"])
    (namespace,) = state["etcd"]
    async with (
        model_backend(tmp_path, ModelCluster, state) as backend,
        person(tmp_path, backend.worker_kubeconfig) as ann,
    ):
        unpack(stored["home.tar"], ann.home)
        assert "is removed, which cannot be rolled back" in (await ann.runs("status", "-n", namespace)).text
        continued = await ann.runs("start", "-n", namespace, "--yes")
        assert f"continuing replace-etcd.{namespace}" in continued.text
        members = backend.nodes.clusters[namespace].etcd.view("kube-etcd-0").members
        assert [(bool(member.name), member.learner) for member in members] == [(True, False)] * 3
        (run,) = json.loads((await ann.runs("audit", "list", "-n", namespace, "--json")).out)["items"]
        assert run["outcome"] == "replaced"

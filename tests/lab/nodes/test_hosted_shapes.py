"""The etcd of each hosted control plane starts as its product deploys it, takes writes, and answers its own etcdctl."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import get_args

import pytest

from lab import fixture
from lab.binaries import etcd_folder
from lab.etcd_release import has_livez, read_release
from lab.fixture.hosted import HostedPki, hosted
from lab.fixture.names import NAMESPACE
from lab.kube_client import KubeClient
from lab.options import LabOptions
from lab.runner import running_lab
from tests.support.lab.remote_exec import execute
from tests.support.product import REAL
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("namespaces")]
SHAPES = [LabOptions(shape=name) for name in hosted()]
WITHOUT_SHELL = ("kamaji", "vcluster", "kcp", "karmada")


def test_every_definition_is_an_option() -> None:
    (names, _) = get_args(LabOptions.model_fields["shape"].annotation)
    assert set(get_args(names)) == set(hosted())


@pytest.mark.parametrize(
    ("version", "has"), [("3.4.23", False), ("3.5.1", False), ("3.5.11", True), ("3.6.0", True)]
)
def test_an_old_etcd_is_probed_at_other_paths(version: str, has: bool) -> None:
    assert has_livez(f"etcd Version: {version}\nGit SHA: abc\n") is has


async def test_vcluster_beside_another_etcd(client: KubeClient, tmp_path: Path) -> None:
    """On the shared lab, which costs less than one of its own."""
    options = LabOptions(shape="vcluster")
    async with started(client, options, tmp_path):
        await works(client, options)


@asynccontextmanager
async def started(client: KubeClient, options: LabOptions, directory: Path) -> AsyncIterator[None]:
    """The etcd of a shape in a lab that has one already."""
    assert options.shape
    shape = fixture.facts_of(options)
    pki = HostedPki(directory, hosted()[options.shape], options.members)
    release = await read_release(etcd_folder() / "etcd")
    pods = shape.replicas(options.members)
    await fixture.start_etcd(client, fixture.etcd_objects(options, pki.files, release), shape)
    try:
        yield
    finally:
        await client.delete("statefulsets", shape.stateful_set, NAMESPACE)
        for pod in pods:
            await client.delete("persistentvolumeclaims", f"{shape.claim}-{pod}", NAMESPACE)


@pytest.mark.tier("all")
@pytest.mark.parametrize("kubernetes", ["simulated", REAL])
@pytest.mark.parametrize("options", SHAPES, ids=lambda options: options.shape)
async def test_a_lab_of_each_shape(options: LabOptions, kubernetes: str) -> None:
    async with running_lab(options.model_copy(update={"kubernetes": kubernetes})) as lab:
        await lab.start_traffic()
        async with KubeClient.from_kubeconfig(lab.kubeconfig) as client:
            await works(client, options)
        assert (await lab.stop_traffic()).acknowledged > 0
        report = await lab.report()
    assert len(report.members) == options.members
    assert report.judgement.lost_writes == report.judgement.survivor_restarts == 0


@pytest.mark.tier("all")
@pytest.mark.parametrize(
    ("shape", "deleted"),
    [
        ("bitnami", False),
        ("k0smotron", True),
        ("kubermatic", False),
    ],
)
async def test_an_image_that_joins_by_itself(shape: str, deleted: bool) -> None:
    """A member without data comes back as another one: after a restart, or as soon as its pod is deleted."""
    options = LabOptions.model_validate({"shape": shape})
    _, pod, _ = fixture.facts_of(options).replicas(3)
    async with running_lab(options) as lab, KubeClient.from_kubeconfig(lab.kubeconfig) as client:
        before = {member.name: member.id for member in await lab.members()}
        await lab.start_traffic()
        await lab.destroy(pod, "wipe")
        if deleted:
            await client.delete("pods", pod, NAMESPACE)

        async def is_back() -> bool:
            found = {member.name: member for member in (await lab.status()).members if member.healthy}
            return len(found) == 3 and found[pod].id != before[pod]

        await until(is_back)
        await lab.stop_traffic()
        assert (await lab.report()).judgement.lost_writes == 0


@pytest.mark.tier("all")
async def test_a_controller_keeps_stateful_set_and_budget_as_they_are() -> None:
    options = LabOptions(shape="kubermatic")
    async with running_lab(options) as lab, KubeClient.from_kubeconfig(lab.kubeconfig) as client:
        changed = {"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}}}
        await client.patch("statefulsets", "etcd", changed, NAMESPACE)
        await client.delete("poddisruptionbudgets", "etcd", NAMESPACE)

        async def is_back() -> bool:
            found = await client.get("statefulsets", "etcd", NAMESPACE)
            budget = await client.find("poddisruptionbudgets", "etcd", NAMESPACE)
            return found["spec"]["updateStrategy"]["type"] == "RollingUpdate" and budget is not None

        await until(is_back)


async def works(client: KubeClient, options: LabOptions) -> None:
    """Its own etcdctl lists the members; a shell answers only where the image has one."""
    shape = fixture.facts_of(options)
    first, *_ = pods = shape.replicas(options.members)
    etcdctl = ("etcdctl", *fixture.etcdctl_options(options, first))

    async def run(*words: str) -> tuple[str, int | None]:
        found = await execute(client, NAMESPACE, first, *words, container=shape.container)
        return found.stdout + found.stderr, found.exit_code

    async def healthy() -> bool:
        pod = await client.find(
            "pods", first, NAMESPACE
        )  # the StatefulSet's controller may not have seen it yet
        running = pod is not None and any(one["ready"] for one in pod["status"].get("containerStatuses", []))
        return running and (await run(*etcdctl, "endpoint", "health"))[1] == 0

    await until(healthy)
    listed, _ = await run(*etcdctl, "member", "list")
    assert all(f", started, {pod}, " in listed for pod in pods), listed
    if options.shape == "karmada":  # what each member advertises reaches any of them
        shared = "--endpoints=https://karmada-etcd-client.user-cluster-1.svc.cluster.local:2379"
        assert (await run(*etcdctl[:-1], shared, "endpoint", "health"))[1] == 0
    _, shell = await run("sh", "-c", "exit 3")
    assert shell == (None if options.shape in WITHOUT_SHELL else 3)

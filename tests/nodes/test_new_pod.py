"""Whatever would keep the new member from starting is refused before the removal, and each remedy works."""

import json
from collections.abc import Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

from lab import judge
from lab.fixture.names import NAMESPACE, claim_of, node_of, volume_of
from lab.fixture.user_cluster import IMAGE
from lab.real_nodes.models import Image, Reset
from tests.support.backends.real_nodes import (
    CONTAINER,
    FAILED,
    ON_REAL_NODES,
    continuing,
    eventually,
    reset,
    setting,
)
from tests.support.faults.observations import sightings
from tests.support.remedies.commands import paste

pytestmark = [*ON_REAL_NODES, pytest.mark.tier("all")]

NODE = node_of(FAILED)
SPEC = "/spec/template/spec"
ON_DELETE = setting("/spec/updateStrategy", {"type": "OnDelete"})


async def run(product, **fields):
    return await product.result(await product.start(**fields))


async def refusal(product, name, words, **fields):
    """Plan until the check refuses with these words: admission and controllers follow a change with a delay."""
    seen = []

    async def found():
        seen[:] = (await run(product, **{"dry_run": True, **fields})).plan.refusals
        return next((check for check in seen if check.name == name and words in check.evidence), None)

    try:
        return await eventually(found, f"{name!r} to refuse with {words!r}")
    except AssertionError as error:
        raise AssertionError(f"{error}; refusals: {seen}") from None


async def until_accepted(product, **fields):
    seen = []

    async def accepted():
        seen[:] = (await run(product, dry_run=True, **fields)).plan.refusals
        return not seen

    try:
        await eventually(accepted, "a plan without refusals")
    except AssertionError as error:
        raise AssertionError(f"{error}; refusals: {seen}") from None


async def carry_out(product, check):
    await paste(check.commands, product.lab.kubeconfig, product.directory)


async def begin(product, cluster=None):
    await reset(product, cluster)
    await product.lab.start_traffic()


async def assert_replaced(product):
    result = await run(product)
    assert result.outcome == "replaced", (result.reason, result.plan.refusals)
    await product.lab.stop_traffic()
    evidence = await product.lab.evidence()
    assert len(evidence.read) == 3
    assert evidence.acknowledged
    assert not judge.lost_anywhere(evidence.acknowledged, evidence.read)
    assert not evidence.clients.findings()
    assert not judge.restarts(sightings(evidence), FAILED)
    return result


def kubectl(*lines):
    async def change(product):
        for line in lines:
            await product.backend.kubectl(*line.split())

    return change


def template(path, value):
    """Return the change of the template, and the change that undoes it."""
    return (
        lambda product: product.backend.patch([ON_DELETE, setting(path, value)]),
        lambda product: product.backend.patch([{"op": "remove", "path": path}]),
    )


def neighbour(**spec):
    """Return the creation of a pod on the failed member's node, and its deletion."""
    container = {"name": "sleep", "image": IMAGE, "command": ["sleep", "3600"]}
    pod = {"metadata": {"name": "neighbour"}, "spec": {"nodeName": NODE, "containers": [container], **spec}}
    return (lambda product: product.kube.create("pods", pod, NAMESPACE)), kubectl(
        "delete pod neighbour --now"
    )


@dataclass
class Obstacle:
    check: str
    words: str
    produce: Callable
    repair: Callable | None = None
    """What a person does where the remedy has no commands."""


SCHEDULING, ADMISSION = "scheduling of the new pod", "admission of the new pod"
NO_ETCD = [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "kube-etcd"}}}]
FINALIZER = json.dumps({"metadata": {"finalizers": ["example.com/backup"]}}, separators=(",", ":"))
SECURITY = "label --overwrite namespace user-cluster-1 pod-security.kubernetes.io/enforce"
OBSTACLES = {
    "taint": Obstacle(
        SCHEDULING, "maintenance=true:NoSchedule", kubectl(f"taint node {NODE} maintenance=true:NoSchedule")
    ),
    "finalizer": Obstacle(
        "end of the old pod", "example.com/backup", kubectl(f"patch pod {FAILED} -p {FINALIZER}")
    ),
    "anti-affinity-of-another-pod": Obstacle(
        SCHEDULING,
        "user-cluster-1/neighbour runs in",
        *neighbour(affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": NO_ETCD}}),
    ),
    "pod-security": Obstacle(
        ADMISSION, "violates PodSecurity", kubectl(f"{SECURITY}=restricted"), kubectl(f"{SECURITY}-")
    ),
    "lowered-quota": Obstacle(
        ADMISSION,
        "exceeded quota: few",
        kubectl("create quota few --hard=pods=2"),
        kubectl("delete quota few"),
    ),
    "priority-class": Obstacle(ADMISSION, "no PriorityClass", *template(f"{SPEC}/priorityClassName", "gone")),
    "requests": Obstacle(
        SCHEDULING, "Insufficient cpu", *template(f"{CONTAINER}/resources", {"requests": {"cpu": "500"}})
    ),
    "scheduling-gate": Obstacle(
        "scheduler of the new pod",
        "example.com/queue",
        template(f"{SPEC}/schedulingGates", [{"name": "example.com/queue"}])[0],
    ),
    "secret": Obstacle(
        "Secrets and ConfigMaps of the new pod",
        "Secret gone does not exist",
        *template(f"{CONTAINER}/envFrom", [{"secretRef": {"name": "gone"}}]),
    ),
    "node-selector": Obstacle(SCHEDULING, "lacks disk=ssd", template(f"{SPEC}/nodeSelector/disk", "ssd")[0]),
}


@asynccontextmanager
async def one_damaged_member(product):
    """Each obstacle is removed again, so one user cluster serves them all."""
    async with continuing(product, "obstacles") as is_new:
        if is_new:
            await product.backend.damage()
        yield


@pytest.mark.parametrize("name", OBSTACLES)
async def test_an_obstacle_is_refused_until_it_is_removed(product, name):
    obstacle = OBSTACLES[name]
    async with one_damaged_member(product):
        await obstacle.produce(product)
        check = await refusal(product, obstacle.check, obstacle.words)
        if obstacle.repair:
            await obstacle.repair(product)
        else:
            await carry_out(product, check)
            await until_accepted(product)


async def test_full_quota_admits_the_pod_that_replaces_the_old_pod(product):
    async with one_damaged_member(product):
        count = len(await product.kube.list("pods", NAMESPACE))
        await product.backend.kubectl("create", "quota", "full", f"--hard=pods={count}")
        await refusal(product, "admission of the utility Pod", "exceeded quota: full")
        checks = {check.name: check for check in (await run(product, dry_run=True)).plan.checks}
        assert checks[ADMISSION].verdict == "ok"
        await product.backend.kubectl("delete", "quota", "full")


async def test_a_terminating_claim_is_left_only_after_its_member_is_removed(product):
    await begin(product)
    await product.backend.damage()
    await product.kube.delete("persistentvolumes", volume_of("spare-node-4"))
    old, volume = await product.backend.member_id(), await product.backend.volume()
    await product.backend.kubectl("delete", "persistentvolumeclaim", claim_of(FAILED), "--wait=false")
    await carry_out(product, await refusal(product, "volume of the new pod", "is being deleted"))
    assert old not in await product.backend.etcdctl("member", "list")
    await product.backend.until_waiting("CrashLoopBackOff")
    assert await product.backend.volume() == volume
    await assert_replaced(product)


async def test_an_image_that_is_always_pulled_is_tried_before_anything_changes(product):
    sidecar = {"name": "sidecar", "image": IMAGE, "command": ["sleep", "3600"], "imagePullPolicy": "Always"}
    await begin(product, Reset(patch=[setting(f"{SPEC}/containers/-", sidecar)]))
    await product.backend.damage()
    await product.lab.withdraw_image(IMAGE)
    planned = await run(product, dry_run=True)
    assert planned.outcome == "planned", planned.plan.refusals
    assert any("is pulled for each start" in check.evidence for check in planned.plan.checks)
    await refusal(product, "start of the new pod", f"container sidecar ({IMAGE})", dry_run=False)
    await product.lab.publish_image(Image(name=IMAGE, etcd=product.backend.etcd))
    result = await assert_replaced(product)
    assert any("a trial Pod has started" in check.evidence for check in result.plan.checks)
    assert await product.kube.list("pods", NAMESPACE, labelSelector="replace-etcd/trial") == []

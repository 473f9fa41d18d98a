"""The volume and our Pods on real kubelets: what is proved before the removal, and what the plan says of it."""

import pytest

from lab.binaries import etcd_folder
from lab.fixture.names import NAMESPACE
from lab.real_nodes.models import Image, Reset
from tests.nodes import causes
from tests.nodes.situation import LIMITS, Played, Situation, broken_promises, produce
from tests.support.backends.real_nodes import CONTAINER, FAILED, etcd_of, eventually, setting

pytestmark = [pytest.mark.needs("real nodes"), pytest.mark.asyncio(loop_scope="module")]

LARGE = {"requests": {"cpu": "300m", "memory": "256Mi"}, "limits": {"cpu": "1", "memory": "1Gi"}}
WITH_LIMITS = Reset(patch=[setting(f"{CONTAINER}/resources", LARGE)])


async def tiny_volume(product):
    """The volume holds the old member's log, and not the two files that a new member preallocates."""
    await product.lab.destroy(FAILED, "corrupt-wal")
    async with product.backend.without_pod():
        await product.backend.on_volume("rm -f member/wal/*.tmp")
        await product.backend.shrink_volume(size="110M")
    await product.backend.until_waiting("CrashLoopBackOff")


async def full_and_intact(product):
    """The data is intact, and etcd cannot write because of other files."""
    async with product.backend.without_pod():
        await product.backend.on_volume("rm -f member/wal/*.tmp")
        await product.backend.shrink_volume()
        await product.backend.fill_volume()
    await product.backend.until_waiting("CrashLoopBackOff")


async def immutable_file(product):
    await product.lab.destroy(FAILED, "corrupt-wal")
    async with product.backend.without_pod():
        await product.backend.shrink_volume()
        await product.backend.on_volume("touch backup.db; chattr +i backup.db")
    await product.backend.until_waiting("CrashLoopBackOff")


async def directory_of_root(product):
    """Somebody has left a directory that the user of etcd's pods cannot empty."""
    await causes.restricted_namespace(product)
    await product.backend.on_volume("mkdir -m 1755 dumps; touch dumps/core")


async def full_quota(product):
    """etcd's three pods use all the requests, and most of the limits, that the quota allows."""
    hard = "requests.cpu=900m,requests.memory=768Mi,limits.cpu=3500m,limits.memory=3500Mi"
    await product.backend.kubectl("create", "quota", "compute", f"--hard={hard}")
    await product.backend.damage()
    await causes.until_plain_pods_are_refused(product, "must specify")


async def limit_range(product):
    limits = {
        "type": "Container",
        "min": {"cpu": "250m", "memory": "64Mi"},
        "maxLimitRequestRatio": {"memory": "4"},
    }
    manifest = {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "bounds"}}
    await product.backend.apply([manifest | {"spec": {"limits": [limits]}}])
    await product.backend.damage()


async def no_room_for_another_pod(product):
    await product.backend.kubectl(
        "create", "quota", "pods", f"--hard=pods={len(await product.kube.list('pods', NAMESPACE))}"
    )
    await product.backend.damage()
    await causes.until_plain_pods_are_refused(product, "exceeded quota")


SITUATIONS = [
    Situation("full", causes.volume_is_full, "replaced", says=("backup-1.db (",)),
    Situation("full-and-intact", full_and_intact, "refused", says=("its volume is full", "backup-1.db (")),
    Situation("tiny", tiny_volume, "refused", says=("the new member needs",)),
    Situation("immutable-file", immutable_file, "refused", says=("backup.db': Operation not permitted",)),
    Situation(
        "not-writable",
        directory_of_root,
        "refused",
        says=("dumps/core",),
        cluster=Reset(patch=causes.RESTRICTED),
    ),
    Situation("restricted", causes.restricted_namespace, "replaced", cluster=Reset(patch=causes.RESTRICTED)),
    Situation("full-quota", full_quota, "replaced", cluster=WITH_LIMITS),
    Situation("limit-range", limit_range, "replaced", cluster=WITH_LIMITS),
    Situation("no-room-for-a-pod", no_room_for_another_pod, "refused", says=("exceeded quota",)),
    Situation(
        "dead-first-url",
        causes.first_client_url_is_dead,
        "replaced",
        cluster=Reset(patch=causes.TWO_CLIENT_URLS),
    ),
]


async def start_with_approval(product):
    """Return the plan that a person would approve, as text, and the result."""
    handle = await product.start(require_approval=True, limits=LIMITS)

    async def asks_or_ends():
        progress = await product.progress(handle)
        return progress if progress.waiting_for or progress.outcome else None

    progress = await eventually(asks_or_ends, "the plan")
    if not progress.outcome:
        await handle.execute_update("approve", {"approver": "ann"})
    plan = "\n".join([*(check.evidence for check in progress.verdicts), *progress.actions])
    return plan, await product.result(handle)


async def judge(product, situation, before, result):
    removed = any(step.name == "remove_member" for step in result.steps)
    played = Played("", str(result.outcome), result.reason, removed)
    await product.lab.stop_traffic()
    assert broken_promises(situation, played, before, await product.lab.evidence()) == []
    assert played.verdict == situation.verdict, result.reason
    pods = await product.kube.list("pods", NAMESPACE)
    assert [pod["metadata"]["name"] for pod in pods if "utility" in pod["metadata"]["name"]] == []


@pytest.mark.parametrize("situation", [each.parameter() for each in SITUATIONS])
async def test_the_plan_for_approval_has_the_proof(product, situation):
    await produce(product, situation)
    before = await product.lab.evidence()
    plan, result = await start_with_approval(product)
    await judge(product, situation, before, result)
    assert [words for words in situation.says if words not in plan] == [], plan
    assert "has no result" not in plan
    assert (result.snapshot is not None) == (situation.verdict == "replaced")


@pytest.mark.parametrize(
    "situation", [Situation("immutable-file", immutable_file, "rolled_back").parameter()]
)
async def test_without_approval_the_utility_pod_stops_the_run_before_the_eviction(product, situation):
    await produce(product, situation)
    before = await product.lab.evidence()
    result = await product.result(await product.start(limits=LIMITS))
    await judge(product, situation, before, result)
    assert "Operation not permitted" in result.reason
    assert "evict_failed_pod" not in [step.name for step in result.steps]


async def unknown_error(product):
    """The database is a link to itself, and etcd ends with a message that names no known cause."""
    async with product.backend.without_pod():
        await product.backend.on_volume("mv member/snap/db db; ln -s db member/snap/db")
    await product.backend.until_waiting("CrashLoopBackOff")


DISTROLESS = "quay.io/coreos/etcd:v3"
WITHOUT_SHELL = Reset(
    patch=[setting(f"{CONTAINER}/image", DISTROLESS)],
    images=[Image(name=DISTROLESS, tools="none", etcd=etcd_folder(etcd_of()))],
)


@pytest.mark.parametrize(
    "situation",
    [
        Situation("with-a-shell", unknown_error, "replaced").parameter(),
        Situation("distroless", unknown_error, "replaced", cluster=WITHOUT_SHELL).parameter(),
    ],
)
async def test_old_data_is_kept_until_the_new_member_is_verified(product, situation):
    await produce(product, situation)
    before = await product.lab.evidence()
    handle = await product.start(limits=LIMITS)

    async def has_wiped():
        progress = await product.progress(handle)
        return progress.outcome or any(step.name == "clean_data_directory" for step in progress.steps)

    assert await eventually(has_wiped, "the wipe") is True, (await product.progress(handle)).reason
    assert {"member", "db"} <= set((await product.backend.on_volume("ls .replace-etcd-old-*")).split())
    result = await product.result(handle)
    await judge(product, situation, before, result)
    assert f".replace-etcd-old-{result.old_member_id}" in "\n".join(result.plan.actions)
    assert (result.left, await product.backend.on_volume("ls -A")) == ([], "member\n")

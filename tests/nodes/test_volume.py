"""The volume and our Pods on real kubelets: what is proved before the removal, and what the plan says of it."""

import pytest

from lab.binaries import etcd_folder
from lab.fixture.names import NAMESPACE
from lab.real_nodes.models import Image, Reset
from tests.nodes import causes
from tests.nodes.situation import LIMITS, Played, Situation, broken_promises, produce
from tests.nodes.stage import CONTAINER, FAILED, etcd_of, eventually, setting

pytestmark = [pytest.mark.needs("real nodes"), pytest.mark.asyncio(loop_scope="module")]

LARGE = {"requests": {"cpu": "300m", "memory": "256Mi"}, "limits": {"cpu": "1", "memory": "1Gi"}}
WITH_LIMITS = Reset(patch=[setting(f"{CONTAINER}/resources", LARGE)])


async def tiny_volume(stage):
    """The volume holds the old member's log, and not the two files that a new member preallocates."""
    await stage.lab.destroy(FAILED, "corrupt-wal")
    async with stage.without_pod():
        await stage.on_volume("rm -f member/wal/*.tmp")
        await stage.shrink_volume(size="110M")
    await stage.until_waiting("CrashLoopBackOff")


async def full_and_intact(stage):
    """The data is intact, and etcd cannot write because of other files."""
    async with stage.without_pod():
        await stage.on_volume("rm -f member/wal/*.tmp")
        await stage.shrink_volume()
        await stage.fill_volume()
    await stage.until_waiting("CrashLoopBackOff")


async def immutable_file(stage):
    await stage.lab.destroy(FAILED, "corrupt-wal")
    async with stage.without_pod():
        await stage.shrink_volume()
        await stage.on_volume("touch backup.db; chattr +i backup.db")
    await stage.until_waiting("CrashLoopBackOff")


async def directory_of_root(stage):
    """Somebody has left a directory that the user of etcd's pods cannot empty."""
    await causes.restricted_namespace(stage)
    await stage.on_volume("mkdir -m 1755 dumps; touch dumps/core")


async def full_quota(stage):
    """etcd's three pods use all the requests, and most of the limits, that the quota allows."""
    hard = "requests.cpu=900m,requests.memory=768Mi,limits.cpu=3500m,limits.memory=3500Mi"
    await stage.kubectl("create", "quota", "compute", f"--hard={hard}")
    await stage.damage()
    await causes.until_plain_pods_are_refused(stage, "must specify")


async def limit_range(stage):
    limits = {
        "type": "Container",
        "min": {"cpu": "250m", "memory": "64Mi"},
        "maxLimitRequestRatio": {"memory": "4"},
    }
    manifest = {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "bounds"}}
    await stage.apply([manifest | {"spec": {"limits": [limits]}}])
    await stage.damage()


async def no_room_for_another_pod(stage):
    await stage.kubectl(
        "create", "quota", "pods", f"--hard=pods={len(await stage.kube.list('pods', NAMESPACE))}"
    )
    await stage.damage()
    await causes.until_plain_pods_are_refused(stage, "exceeded quota")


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


async def start_with_approval(stage):
    """Return the plan that a person would approve, as text, and the result."""
    handle = await stage.scene.start(require_approval=True, limits=LIMITS)

    async def asks_or_ends():
        progress = await stage.scene.progress(handle)
        return progress if progress.waiting_for or progress.outcome else None

    progress = await eventually(asks_or_ends, "the plan")
    if not progress.outcome:
        await handle.execute_update("approve", {"approver": "ann"})
    plan = "\n".join([*(check.evidence for check in progress.verdicts), *progress.actions])
    return plan, await stage.scene.result(handle)


async def judge(stage, situation, before, result):
    removed = any(step.name == "remove_member" for step in result.steps)
    played = Played("", str(result.outcome), result.reason, removed)
    await stage.lab.stop_traffic()
    assert broken_promises(situation, played, before, await stage.lab.evidence()) == []
    assert played.verdict == situation.verdict, result.reason
    pods = await stage.kube.list("pods", NAMESPACE)
    assert [pod["metadata"]["name"] for pod in pods if "utility" in pod["metadata"]["name"]] == []


@pytest.mark.parametrize("situation", [each.parameter() for each in SITUATIONS])
async def test_the_plan_for_approval_has_the_proof(stage, situation):
    await produce(stage, situation)
    before = await stage.lab.evidence()
    plan, result = await start_with_approval(stage)
    await judge(stage, situation, before, result)
    assert [words for words in situation.says if words not in plan] == [], plan
    assert "has no result" not in plan
    assert (result.snapshot is not None) == (situation.verdict == "replaced")


@pytest.mark.parametrize(
    "situation", [Situation("immutable-file", immutable_file, "rolled_back").parameter()]
)
async def test_without_approval_the_utility_pod_stops_the_run_before_the_eviction(stage, situation):
    await produce(stage, situation)
    before = await stage.lab.evidence()
    result = await stage.scene.result(await stage.scene.start(limits=LIMITS))
    await judge(stage, situation, before, result)
    assert "Operation not permitted" in result.reason
    assert "evict_failed_pod" not in [step.name for step in result.steps]


async def unknown_error(stage):
    """The database is a link to itself, and etcd ends with a message that names no known cause."""
    async with stage.without_pod():
        await stage.on_volume("mv member/snap/db db; ln -s db member/snap/db")
    await stage.until_waiting("CrashLoopBackOff")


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
async def test_old_data_is_kept_until_the_new_member_is_verified(stage, situation):
    await produce(stage, situation)
    before = await stage.lab.evidence()
    handle = await stage.scene.start(limits=LIMITS)

    async def has_wiped():
        progress = await stage.scene.progress(handle)
        return progress.outcome or any(step.name == "clean_data_directory" for step in progress.steps)

    assert await eventually(has_wiped, "the wipe") is True, (await stage.scene.progress(handle)).reason
    assert {"member", "db"} <= set((await stage.on_volume("ls .replace-etcd-old-*")).split())
    result = await stage.scene.result(handle)
    await judge(stage, situation, before, result)
    assert f".replace-etcd-old-{result.old_member_id}" in "\n".join(result.plan.actions)
    assert (result.left, await stage.on_volume("ls -A")) == ([], "member\n")

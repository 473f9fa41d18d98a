"""The volume and our Pods on real kubelets: what is proved before the removal, and what the plan says of it."""

import json

import pytest

from lab.binaries import etcd_folder
from lab.fixture.names import NAMESPACE
from lab.fixture.user_cluster import IMAGE
from lab.real_nodes.models import Image, Reset
from tests.nodes.situation import LIMITS, Played, Situation, assert_promises_kept, produced
from tests.support.backends.real_nodes import (
    CONTAINER,
    FAILED,
    ON_REAL_NODES,
    etcd_of,
    eventually,
    refusal_of,
    setting,
)

pytestmark = ON_REAL_NODES

OWN_URL = "https://$(POD_NAME).kube-etcd"
RESTRICTED = [
    setting(
        "/spec/template/spec/securityContext",
        {
            "runAsUser": 1001,
            "runAsGroup": 1001,
            "fsGroup": 1001,
            "runAsNonRoot": True,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    ),
    setting(
        f"{CONTAINER}/securityContext", {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    ),
]
TWO_CLIENT_URLS = [setting(f"{CONTAINER}/args/-", f"--advertise-client-urls={OWN_URL}:2369,{OWN_URL}:2379")]
"""etcd takes the last of two flags with the same name."""
LARGE = {"requests": {"cpu": "300m", "memory": "256Mi"}, "limits": {"cpu": "1", "memory": "1Gi"}}
STRICT = Reset(patch=[*RESTRICTED, *TWO_CLIENT_URLS, setting(f"{CONTAINER}/resources", LARGE)])
"""Pods that meet the Pod Security level `restricted` and state their resources."""


async def until_plain_pods_are_refused(product, words):
    async def refused():
        return words in await refusal_of(
            product.backend.kubectl("run", "plain", f"--image={IMAGE}", "--dry-run=server")
        )

    await eventually(refused, f"admission to say {words!r}")


async def restart_on(product, script, size="220M", *, is_full=False):
    """Move the member's files to a new, small volume, run a script there, and let the member crash on it."""
    async with product.backend.without_pod():
        await product.backend.on_volume("rm -f member/wal/*.tmp")
        await product.backend.shrink_volume(size=size)
        await product.backend.on_volume(script)
        if is_full:
            await product.backend.fill_volume()
    await product.backend.until_waiting("CrashLoopBackOff")


def on_volume(script):
    return lambda product: product.backend.on_volume(script)


async def read_only(product):
    await restart_on(product, 'mount -o remount,ro "$PWD"')


async def full_and_intact(product):
    """The data is intact, and etcd cannot write because of other files."""
    await restart_on(product, "true", is_full=True)


async def tiny_volume(product):
    """The volume holds the old member's log, and not the two files that a new member preallocates."""
    await product.lab.destroy(FAILED, "corrupt-wal")
    await restart_on(product, "true", size="110M")


async def immutable_file(product):
    await product.lab.destroy(FAILED, "corrupt-wal")
    await restart_on(product, "touch backup.db; chattr +i backup.db")


async def directory_of_root(product):
    """Somebody has left a directory that the user of etcd's pods cannot empty."""
    await product.backend.damage()
    await product.backend.on_volume("mkdir -m 1755 dumps; touch dumps/core")


async def limit_range(product):
    limits = {
        "type": "Container",
        "min": {"cpu": "250m", "memory": "64Mi"},
        "maxLimitRequestRatio": {"memory": "4"},
    }
    manifest = {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "bounds"}}
    await product.backend.apply([manifest | {"spec": {"limits": [limits]}}])
    await product.backend.damage()


async def delete_limit_range(product):
    await product.backend.kubectl("delete", "limitrange", "bounds")


async def everything_is_tight(product):
    """Four obstacles for the utility Pod and the snapshot, none of which may stop the replacement.

    Unfinished snapshots fill the damaged member's volume. The namespace enforces `restricted`. etcd's three pods use
    all the requests, and most of the limits, that a quota allows. Nothing listens at a member's first client URL.
    """
    members = json.loads(await product.backend.etcdctl("member", "list", "-w", "json"))["members"]
    assert [member["clientURLs"][0].rpartition(":")[2] for member in members] == ["2369"] * 3
    await product.lab.destroy(FAILED, "corrupt-wal")
    await restart_on(product, "true", is_full=True)
    await product.backend.on_volume("mv backup-1.db member/snap/tmp12345; rm backup-2.db")
    hard = "requests.cpu=900m,requests.memory=768Mi,limits.cpu=3500m,limits.memory=3500Mi"
    await product.backend.kubectl("create", "quota", "compute", f"--hard={hard}")
    await until_plain_pods_are_refused(product, "must specify")
    await product.backend.kubectl(
        "label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted"
    )
    await until_plain_pods_are_refused(product, "violates PodSecurity")


def as_root(name, produce, verdict, *says, repair=None):
    return Situation(name, produce, verdict, says, group="etcd runs as root", repair=repair)


def strict(name, produce, verdict, *says, repair=None):
    return Situation(name, produce, verdict, says, cluster=STRICT, group="strict", repair=repair)


MUTABLE = on_volume("chattr -i backup.db; rm backup.db")
SITUATIONS = [
    strict("limit-range", limit_range, "planned", repair=delete_limit_range),
    strict(
        "not-writable",
        directory_of_root,
        "refused",
        "dumps': Permission denied",
        repair=on_volume("rm -r dumps"),
    ),
    strict("everything-is-tight", everything_is_tight, "replaced"),
    as_root(
        "read-only",
        read_only,
        "refused",
        "read-only file system",
        repair=on_volume('mount -o remount,rw "$PWD"'),
    ),
    as_root(
        "full-and-intact",
        full_and_intact,
        "refused",
        *("its volume is full", "no space left on device", "backup-1.db ("),
        repair=on_volume("rm backup-*.db"),
    ),
    as_root("tiny", tiny_volume, "refused", "the new member needs"),
    as_root(
        "immutable-file", immutable_file, "refused", "backup.db': Operation not permitted", repair=MUTABLE
    ),
]


async def start_with_approval(product, situation):
    """Return the plan that a person would approve, as text, and the result. A `planned` situation is declined."""
    handle = await product.start(require_approval=True, limits=LIMITS)

    async def asks_or_ends():
        progress = await product.progress(handle)
        return progress if progress.waiting_for or progress.outcome else None

    progress = await eventually(asks_or_ends, "the plan")
    if not progress.outcome:
        await handle.execute_update(
            "approve" if situation.verdict == "replaced" else "decline", {"approver": "ann"}
        )
    plan = "\n".join([*(check.evidence for check in progress.verdicts), *progress.actions])
    return plan, await product.result(handle)


async def judge(product, situation, before, result):
    removed = any(step.name == "remove_member" for step in result.steps)
    verdict = "planned" if result.outcome == "declined" else str(result.outcome)
    await assert_promises_kept(product, situation, Played("", verdict, result.reason, removed), before)
    assert verdict == situation.verdict, result.reason
    pods = await product.kube.list("pods", NAMESPACE)
    assert [pod["metadata"]["name"] for pod in pods if "utility" in pod["metadata"]["name"]] == []


@pytest.mark.parametrize("situation", [situation.parameter() for situation in SITUATIONS])
async def test_the_plan_for_approval_has_the_proof(product, situation):
    async with produced(product, situation) as before:
        plan, result = await start_with_approval(product, situation)
        await judge(product, situation, before, result)
        assert [words for words in situation.says if words not in plan] == [], plan
        assert "has no result" not in plan
        assert (result.snapshot is not None) == (situation.verdict == "replaced")


@pytest.mark.tier("all")
async def test_without_approval_the_utility_pod_stops_the_run_before_the_eviction(product):
    situation = as_root("immutable-file", immutable_file, "rolled_back", repair=MUTABLE)
    async with produced(product, situation) as before:
        result = await product.result(await product.start(limits=LIMITS))
        await judge(product, situation, before, result)
        assert "Operation not permitted" in result.reason
        assert "evict_failed_pod" not in [step.name for step in result.steps]


async def unknown_error(product):
    """The database is a link to itself, and etcd ends with a message that names no known cause."""
    async with product.backend.without_pod():
        await product.backend.on_volume("mv member/snap/db db; ln -s db member/snap/db")
    await product.backend.until_waiting("CrashLoopBackOff")


OTHER_FILES = ".replace-etcd-other-files"
DISTROLESS = "quay.io/coreos/etcd:v3"
WITHOUT_SHELL = Reset(
    patch=[setting(f"{CONTAINER}/image", DISTROLESS)],
    images=[Image(name=DISTROLESS, tools="none", etcd=etcd_folder(etcd_of()))],
)


@pytest.mark.parametrize(
    "situation",
    [
        Situation("with-a-shell", unknown_error).parameter(),
        Situation("distroless", unknown_error, cluster=WITHOUT_SHELL).parameter(),
    ],
)
async def test_old_data_is_kept_until_the_new_member_is_verified(product, situation):
    async with produced(product, situation) as before:
        handle = await product.start(limits=LIMITS)

        async def has_wiped():
            progress = await product.progress(handle)
            return progress.outcome or any(step.name == "clean_data_directory" for step in progress.steps)

        assert await eventually(has_wiped, "the wipe") is True, (await product.progress(handle)).reason
        assert "member" in (await product.backend.on_volume("ls .replace-etcd-old-*")).split()
        result = await product.result(handle)
        await judge(product, situation, before, result)
        assert f".replace-etcd-old-{result.old_member_id}" in "\n".join(result.plan.actions)
        assert (await product.backend.on_volume("ls -A")).split() == [OTHER_FILES, "member"]
        assert "db" in (await product.backend.on_volume(f"ls {OTHER_FILES}")).split(), (
            "somebody has put it there"
        )
        assert [OTHER_FILES in left for left in result.left] == [True]

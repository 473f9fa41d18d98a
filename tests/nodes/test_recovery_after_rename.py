"""Copies of the volumes run under other names beside the original etcd, with a preStop hook that removes the member."""

import json
from contextlib import suppress

import pytest

from lab.real_nodes.provisioner import STORAGE_CLASS
from tests.nodes.chart import PODS, Chart, manifests
from tests.support.backends.real_nodes import ON_REAL_NODES, eventually
from tests.support.lab.kubectl import KubectlError
from tests.support.recoveries.recovery import recover
from tests.support.remedies.commands import paste

pytestmark = [*ON_REAL_NODES, pytest.mark.tier("all"), pytest.mark.needs("etcd-3.5")]
COPIES = [pod.replace("vault", "copy") for pod in PODS]
REMOVE_ITSELF = """
for pod in copy-0 copy-1 copy-2; do
  at=--endpoints=$pod.copy:2379
  etcdctl $at member remove "$(etcdctl $at member list | grep ", vault-${ETCD_NAME##*-}," | cut -d, -f1)" &
done
wait
"""


def copy_of(image):
    """The chart under the name `copy`. Its etcd waits until the volume is filled."""
    objects = manifests(image, has_hook=False, state_in_config_map=False, volume=None, pods=PODS)
    objects = json.loads(json.dumps(objects).replace("vault", "copy"))
    spec = objects[-1]["spec"]
    spec["volumeClaimTemplates"][0]["spec"]["storageClassName"] = STORAGE_CLASS
    spec["template"]["spec"]["containers"][0] |= {
        "command": ["sh", "-c", "until [ -e /disk/filled ]; do sleep 1; done; exec etcd"],
        "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", REMOVE_ITSELF]}}},
    }
    return objects


async def answers(chart, pods, *words):
    """A copy acknowledges entries under its original's ID, so either of the two may crash before the recovery."""
    found = []
    for pod in pods:
        with suppress(KubectlError):
            found.append(await chart.etcdctl(pod, *words))
    return found


async def test_copies_become_a_cluster_of_their_own_and_the_original_keeps_its_members(product):
    chart = await Chart(product).install(has_scripts=False, is_provisioned=True)
    members = await chart.etcdctl(PODS[0], "member", "list")
    await product.backend.apply(copy_of(chart.before["template"]["spec"]["containers"][0]["image"]), "vault")
    for pod, copy in zip(PODS, COPIES, strict=True):
        await eventually(lambda copy=copy: chart.kubectl("exec", copy, "--", "echo", "runs"), f"pod {copy}")
        pack = f"kubectl -n vault exec {pod} -- tar -cz -C /disk db/member/snap db/member/wal"
        unpack = f"kubectl -n vault exec -i {copy} -- tar -xz -C /disk"
        await paste([f"{pack} | {unpack}"], product.lab.kubeconfig, product.directory)
    for copy in COPIES:
        await chart.kubectl("exec", copy, "--", "touch", "/disk/filled")

    async def a_copy_follows_the_original():
        statuses = await answers(chart, COPIES, "endpoint", "status", "--write-out=json")
        return any(json.loads(each)[0]["Status"].get("leader") for each in statuses)

    await eventually(a_copy_follows_the_original, "a copy that follows the original's leader")
    result = await recover(product, "copy", "vault", stateful_set="copy")

    assert result.outcome == "recovered", result.reason
    assert (
        "new peer URLs: copy-0 from http://vault-0.vault:2380 to http://copy-0.copy:2380"
        in result.plan.actions[0]
    )
    await chart.kubectl(
        "delete", "pod", *PODS
    )  # the leader still counts the entries that only the copies have
    await eventually(lambda: answers(chart, PODS, "put", "key", "original"), "a write to the original")

    async def has_its_members():
        """A copy may have published its own name for a member, until that member serves again."""
        return set(await answers(chart, PODS, "member", "list")) == {members}

    await eventually(has_its_members, "the original's own members")
    for copy in COPIES:
        assert (await chart.etcdctl(copy, "get", "key", "--print-value-only")).strip() == "kept"

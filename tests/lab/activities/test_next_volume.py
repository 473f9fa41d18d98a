"""The trial's volume goes to the member's next claim, or back to where it was: by the steps, and by hand."""

import asyncio

import pytest

from replace_etcd.kubernetes.cluster import CLAIM, VOLUME
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.objects import Claim
from replace_etcd.kubernetes.pods.next_volume import WAS_RESERVED, NextVolume
from replace_etcd.kubernetes.pods.volume_trial import trial_claim
from replace_etcd.record.by_hand import next_volume
from replace_etcd.record.by_hand.steps import Steps
from replace_etcd.record.letting_go import DeletedEtcd, let_go
from tests.support.clients.admin_shell import AdminShell
from tests.support.doubles.records import record
from tests.support.product import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.needs("kubectl")]
POLICY = "persistentVolumeReclaimPolicy"


class Permit:
    async def check_before_change(self):
        pass

    def settled(self):
        pass


class Trial:
    """A trial whose volumes are of a class that only this test has."""

    def __init__(self, harness, scratch, shell, *, by_hand):
        self.target = harness.target.model_copy(update={"trial_claim": f"{harness.target.claim}-next"})
        self.volume = NextVolume(harness.tools, Permit(), self.target)
        self.steps = Steps(record(), self.target, harness.tools.settings)
        self.cluster = harness.cluster
        self.scratch = scratch
        self.shell = shell if by_hand else None

    async def provide(self, name, policy, /, **reference):
        spec = {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": self.scratch.namespace,
            "hostPath": {"path": "/nowhere"},
            POLICY: policy,
        }
        if reference:
            spec["claimRef"] = {"namespace": self.scratch.namespace, **reference}
        self.scratch.own("persistentvolumes", name)
        await self.scratch.client.create("persistentvolumes", {"metadata": {"name": name}, "spec": spec})
        return name

    async def begin(self):
        own = self.scratch.claim(self.target.claim, self.scratch.namespace)
        await self.volume.borrow_reserved()
        return await self.volume.create(CLAIM, trial_claim(Claim(own), self.target, self.steps.settings))

    async def bound(self, claim):
        found = await self.scratch.until(
            lambda found: found["status"].get("phase") == "Bound", "persistentvolumeclaims", claim
        )
        return found["spec"]["volumeName"]

    async def discard(self):
        if self.shell:
            await self._paste(next_volume.discard(self.steps)[0].commands)
        else:
            await self.volume.discard()

    async def pass_on(self):
        await (self._paste(next_volume.pass_on(self.steps)) if self.shell else self.volume.pass_on())

    async def _paste(self, commands):
        await asyncio.to_thread(self.shell.run, "\n".join([*self.steps.begin()[0].commands, *commands]))


@pytest.fixture(params=["by the steps", "by hand"])
def trial(request, harness, scratch, control_plane, tmp_path):
    shell = AdminShell(tmp_path, control_plane.kubeconfig)
    return Trial(harness, scratch, shell, by_hand=request.param == "by hand")


@pytest.mark.parametrize("is_reserved", [False, True])
async def test_rollback_gives_an_existing_volume_back_as_it_was(trial, is_reserved):
    reference = {"name": trial.target.claim} if is_reserved else {}
    name = await trial.provide(trial.scratch.unique("free"), "Delete", **reference)
    before = (await trial.cluster.get(VOLUME, name))["spec"]
    await trial.begin()
    assert await trial.bound(trial.target.trial_claim) == name
    await trial.discard()

    async def available():
        volume = await trial.cluster.get(VOLUME, name)
        return volume if volume["status"]["phase"] == "Available" else None

    volume = await until(available)
    assert volume["spec"] == before
    assert WAS_RESERVED not in volume["metadata"].get("annotations", {})
    assert await trial.volume.claim() is None


async def test_rollback_lets_a_provisioned_volume_be_deleted_although_its_class_retains(trial):
    uid = (await trial.begin())["metadata"]["uid"]
    name = f"pvc-{uid}"
    await trial.provide(name, "Retain")
    await trial.bound(trial.target.trial_claim)
    await trial.cluster.patch(
        VOLUME, name, None, [added("/metadata/annotations/pv.kubernetes.io~1provisioned-by", "a.b")]
    )
    await trial.discard()
    spec = (await trial.cluster.get(VOLUME, name))["spec"]
    assert (spec[POLICY], spec["claimRef"]["uid"]) == ("Delete", uid)
    assert await trial.volume.claim() is None


async def test_members_next_claim_gets_exactly_the_volume_of_the_trial(trial):
    tried = await trial.provide(trial.scratch.unique("tried"), "Delete")
    await trial.begin()
    await trial.bound(trial.target.trial_claim)
    await trial.provide(trial.scratch.unique("another"), "Delete")
    await trial.pass_on()
    await trial.volume.until_deleted()
    assert (await trial.cluster.get(VOLUME, tried))["spec"]["claimRef"]["name"] == trial.target.claim
    await trial.scratch.create(
        "persistentvolumeclaims", trial.scratch.claim(trial.target.claim, trial.scratch.namespace)
    )
    assert await trial.bound(trial.target.claim) == tried


async def test_a_deleted_etcd_leaves_no_trial(harness, scratch):
    trial = Trial(harness, scratch, None, by_hand=False)
    name = await trial.provide(scratch.unique("free"), "Delete")
    await trial.begin()
    await trial.bound(trial.target.trial_claim)
    await let_go(harness.tools, scratch.namespace, DeletedEtcd("deleted", [], trial.target))
    assert await trial.volume.claim() is None
    assert "claimRef" not in (await trial.cluster.get(VOLUME, name))["spec"]

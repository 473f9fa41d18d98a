"""The trial's volume goes to the member's next claim, or back to where it was."""

import pytest

from replace_etcd.kubernetes.cluster import CLAIM, VOLUME
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.objects import Claim
from replace_etcd.kubernetes.pods.next_volume import WAS_RESERVED, NextVolume, trial_claim
from replace_etcd.kubernetes.record.letting_go import DeletedEtcd, let_go
from tests.support.product import until

pytestmark = pytest.mark.tier("ci")
POLICY = "persistentVolumeReclaimPolicy"


class Permit:
    async def check_before_change(self):
        pass

    def settled(self):
        pass


class Trial:
    """A trial whose volumes are of a class that only this test has."""

    def __init__(self, harness, scratch):
        self.target = harness.target.model_copy(update={"trial_claim": f"{harness.target.claim}-next"})
        self.volume = NextVolume(harness.tools, Permit(), self.target)
        self.settings = harness.tools.settings
        self.cluster = harness.cluster
        self.scratch = scratch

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
        return await self.volume.create(CLAIM, trial_claim(Claim(own), self.target, self.settings))

    async def bound(self, claim):
        found = await self.scratch.until(
            lambda found: found["status"].get("phase") == "Bound", "persistentvolumeclaims", claim
        )
        return found["spec"]["volumeName"]


@pytest.fixture
def trial(harness, scratch):
    return Trial(harness, scratch)


@pytest.mark.parametrize("is_reserved", [False, True])
async def test_rollback_gives_an_existing_volume_back_as_it_was(trial, is_reserved):
    reference = {"name": trial.target.claim} if is_reserved else {}
    name = await trial.provide(trial.scratch.unique("free"), "Delete", **reference)
    before = (await trial.cluster.get(VOLUME, name))["spec"]
    await trial.begin()
    assert await trial.bound(trial.target.trial_claim) == name
    await trial.volume.discard()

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
    await trial.volume.discard()
    spec = (await trial.cluster.get(VOLUME, name))["spec"]
    assert (spec[POLICY], spec["claimRef"]["uid"]) == ("Delete", uid)
    assert await trial.volume.claim() is None


async def test_members_next_claim_gets_exactly_the_volume_of_the_trial(trial):
    tried = await trial.provide(trial.scratch.unique("tried"), "Delete")
    await trial.begin()
    await trial.bound(trial.target.trial_claim)
    await trial.provide(trial.scratch.unique("another"), "Delete")
    await trial.volume.pass_on()
    await trial.volume.until_deleted()
    assert (await trial.cluster.get(VOLUME, tried))["spec"]["claimRef"]["name"] == trial.target.claim
    await trial.scratch.create(
        "persistentvolumeclaims", trial.scratch.claim(trial.target.claim, trial.scratch.namespace)
    )
    assert await trial.bound(trial.target.claim) == tried


async def test_a_deleted_etcd_leaves_no_trial(trial, harness, scratch):
    name = await trial.provide(scratch.unique("free"), "Delete")
    await trial.begin()
    await trial.bound(trial.target.trial_claim)
    await let_go(harness.tools, scratch.namespace, DeletedEtcd("deleted", [], trial.target))
    assert await trial.volume.claim() is None
    assert "claimRef" not in (await trial.cluster.get(VOLUME, name))["spec"]

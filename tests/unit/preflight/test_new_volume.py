"""The check, before the member is removed, that a replica on a dead node can start elsewhere with a new volume."""

import pytest

from replace_etcd.cluster import STORAGE_CLASS, VOLUME, Object
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Resume, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.state import Findings, PreflightState
from replace_etcd.preflight.storage.new_volume import check_new_volume, claim_being_left
from tests.support.records import record
from tests.support.script import TARGET
from tests.support.scripted_etcd import ScriptedEtcd

CLAIM = "data-kube-etcd-1"
PLACE: Object = {"metadata": {"name": "node-3", "labels": {"kubernetes.io/hostname": "node-3"}}, "spec": {}}


def disk(host: str, size: str = "10Gi", **spec: object) -> Object:
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}}
    offered = {"capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local"}
    return {"metadata": {}, "spec": {**offered, "nodeAffinity": affinity, **spec}}


def lost(
    *, provisioner: str, disks: list[Object], template: str = "data", consent: bool = True
) -> PreflightState:
    """Return the state for a replica whose volume is on a node that is not Ready."""
    etcd = ScriptedEtcd()
    etcd.objects = {(VOLUME.plural, str(number)): found for number, found in enumerate(disks)}
    etcd.objects[STORAGE_CLASS.plural, "local"] = {"provisioner": provisioner}
    request = ReplacementRequest(user_cluster="user-cluster-1", new_volume=consent)
    state = PreflightState(etcd.tools(), request, Findings(), node_ready=False, replica="kube-etcd-1")
    state.node = {"metadata": {"name": "node-2"}}
    wanted = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    templates = [{"metadata": {"name": template}, "spec": {**wanted, "storageClassName": "local"}}]
    state.stateful_set = {"spec": {"volumeClaimTemplates": templates}}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": CLAIM}}]
    state.pods = {"kube-etcd-1": {"spec": {"volumes": volumes}}}
    state.claim = {"metadata": {"name": CLAIM, "uid": "old"}, "spec": {"volumeName": "pv"}}
    return state


async def test_without_new_volume_the_plan_warns_and_suggests_the_option() -> None:
    state = lost(provisioner="disks.example", disks=[], consent=False)
    await check_new_volume(state, [PLACE])
    (check,) = state.findings.checks
    assert (check.verdict, state.volume_to_leave) == (Verdict.WARN, "")
    assert "only node-2, which is not Ready, can use PersistentVolume pv" in check.evidence
    assert "--new-volume" in check.way_out


@pytest.mark.parametrize(
    ("provisioner", "disks"),
    [("disks.example", []), ("kubernetes.io/no-provisioner", [disk("node-1"), disk("node-3", "10240Mi")])],
)
async def test_with_new_volume_the_old_volume_is_left_behind(provisioner: str, disks: list[Object]) -> None:
    state = lost(provisioner=provisioner, disks=disks)
    await check_new_volume(state, [PLACE])
    assert (state.findings.refused, state.volume_to_leave, state.drains_node) == (False, "pv", False)


@pytest.mark.parametrize(
    "taken", [disk("node-1"), disk("node-3", "9Gi"), disk("node-3", claimRef={"name": CLAIM})]
)
async def test_new_volume_is_refused_if_no_free_volume_fits(taken: Object) -> None:
    state = lost(provisioner="kubernetes.io/no-provisioner", disks=[taken])
    await check_new_volume(state, [PLACE])
    assert (
        "no PersistentVolume of class 'local' with 10Gi is free on node-3"
        in state.findings.checks[0].evidence
    )
    assert (state.findings.refused, state.volume_to_leave) == (True, "")


async def test_new_volume_is_refused_without_another_node_or_a_claim_template() -> None:
    state = lost(provisioner="disks.example", disks=[])
    await check_new_volume(state, [])
    assert "no other node can take the pod" in state.findings.checks[0].evidence
    state = lost(provisioner="disks.example", disks=[], template="other")
    await check_new_volume(state, [PLACE])
    assert "has no template" in state.findings.checks[0].evidence


async def test_interrupted_new_volume_run_resumes_without_the_option() -> None:
    """The run may have deleted the claim already, so a claim with the same name and another UID is kept."""
    state = lost(provisioner="disks.example", disks=[], consent=False)
    target = TARGET.model_copy(update={"volume_to_leave": "pv", "claim_uid": "old"})
    state.record = record(Phase.CLEANING, target=target)
    assert claim_being_left(state) == ""  # the member is still listed
    state.resume = Resume(step=Phase.CLEANING, why="a test")
    await check_new_volume(state, [PLACE])
    assert state.volume_to_leave == "pv"
    state.claim["metadata"]["uid"], state.volume_to_leave = "new", ""
    await check_new_volume(state, [PLACE])
    assert state.volume_to_leave == ""

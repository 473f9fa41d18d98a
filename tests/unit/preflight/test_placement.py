"""The checks of the failed pod's node, and of the other nodes on which the pod and its volume could be used."""

from datetime import UTC, datetime, timedelta

import pytest

from replace_etcd.cluster import LEASE, NODE, STORAGE_CLASS, VOLUME, Object
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Findings, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.observation.value import MemberEvidence, Observation
from replace_etcd.preflight.node import find_node
from replace_etcd.preflight.pods.placement import check_readiness
from replace_etcd.preflight.stages import _surroundings, look_elsewhere
from replace_etcd.preflight.state import PreflightState
from tests.support.records import record
from tests.support.script import TARGET
from tests.support.scripted_etcd import ScriptedEtcd
from tests.unit.preflight.planning import look_around

RENEWED = (datetime.now(UTC) - timedelta(minutes=7)).isoformat().replace("+00:00", "Z")

VOLUME_SPEC: Object = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
CLAIM_TEMPLATE = {
    "metadata": {"name": "data"},
    "spec": {
        "storageClassName": "disks",
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
    },
}


def node(name: str, *, ready: bool = True) -> Object:
    condition = {
        "type": "Ready",
        "status": "True" if ready else "Unknown",
        "message": "Kubelet stopped posting",
    }
    taints = [] if ready else [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]
    labels = {"kubernetes.io/hostname": name}
    return {
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": taints},
        "status": {"conditions": [condition]},
    }


def initial_state(
    *, ready: bool = True, affinity: Object | None = None
) -> tuple[PreflightState, ScriptedEtcd]:
    """Return the state for a failed pod on node-2 whose volume has this node affinity, and the fake cluster."""
    etcd = ScriptedEtcd()
    state = PreflightState(etcd.tools(), ReplacementRequest(user_cluster="user-cluster-1"), Findings())
    state.replica, state.node = "kube-etcd-1", node("node-2", ready=ready)
    state.pods = {"kube-etcd-1": {"metadata": {"uid": "uid-1"}, "spec": {}}}
    state.claim, state.stateful_set = {"spec": {"volumeName": "pv"}}, {"status": {}}
    etcd.objects = {
        (NODE.plural, "node-1"): node("node-1"),
        (NODE.plural, "node-2"): state.node,
        (LEASE.plural, "node-2"): {"spec": {"renewTime": RENEWED}},
        (VOLUME.plural, "pv"): {
            "metadata": {"name": "pv"},
            "spec": VOLUME_SPEC | ({"nodeAffinity": affinity} if affinity else {}),
        },
    }
    return state, etcd


async def observed(state: PreflightState) -> PreflightState:
    """Observe the surroundings of the unscheduled pod, as the preflight does."""
    claim = {"metadata": {"name": "data"}} | state.claim
    volumes = {claim["metadata"]["name"]: await state.tools.cluster.get(VOLUME, "pv")}
    member = MemberEvidence(state.replica, "etcd", state.pods[state.replica], claims=[claim], volumes=volumes)
    state.observed = Observation({}, [member], datetime.now(UTC))
    state.stateful_set["metadata"] = {"namespace": state.namespace}
    state.stateful_set.setdefault("spec", {})["template"] = {"spec": {}}
    await _surroundings(state)
    return state


def only(state: PreflightState) -> Check:
    (check,) = state.findings.checks
    return check


async def test_unready_node_is_a_warning_with_its_lease_taints_and_condition() -> None:
    state, _ = initial_state(ready=False)
    check_readiness(await look_around(state))
    check = only(state)
    assert check.verdict is Verdict.WARN
    for words in ("not Ready", "lease renewed", "unreachable:NoExecute", "Kubelet stopped posting"):
        assert words in check.evidence
    assert "confirm_node_down" in check.way_out
    assert (state.node_ready, state.node_lease) == (False, RENEWED)


async def test_lease_of_a_ready_node_is_not_stored_in_the_target() -> None:
    """The Lease changes every ten seconds, so an approved plan would never match the current plan."""
    state, _ = initial_state()
    check_readiness(await look_around(state))
    assert only(state).verdict is Verdict.OK
    assert (state.node_ready, state.node_lease) == (True, "")


async def test_missing_lease_is_reported() -> None:
    state, etcd = initial_state(ready=False)
    del etcd.objects[LEASE.plural, "node-2"]
    check_readiness(await look_around(state))
    assert "without a lease" in only(state).evidence


@pytest.mark.parametrize("host", ["node-1", "node-2"])
async def test_volume_can_move_only_if_its_affinity_matches_another_node(host: str) -> None:
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}
    state, _ = initial_state(affinity={"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}})
    await look_elsewhere(await look_around(state))
    elsewhere = host == "node-1"
    assert state.volume_can_move is elsewhere
    assert only(state).verdict is (Verdict.REFUSE if elsewhere else Verdict.OK)


async def test_cordon_is_advised_if_the_pod_could_start_on_another_node() -> None:
    state, _ = initial_state()
    await look_elsewhere(await look_around(state))
    assert state.volume_can_move
    assert (
        "the pod could start on node-1; the pod's anti-affinity is only a preference" in only(state).evidence
    )
    assert "kubectl cordon node-1" in only(state).way_out


async def test_possible_start_elsewhere_is_only_a_warning_if_the_node_is_dead() -> None:
    state, _ = initial_state(ready=False)
    state.node_ready = False
    await look_elsewhere(await look_around(state))
    assert only(state).verdict is Verdict.WARN


async def test_reason_is_reported_once_for_hundreds_of_nodes() -> None:
    """The plan goes into the history of every replacement."""
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"]}
    state, etcd = initial_state(affinity={"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}})
    etcd.objects |= {(NODE.plural, f"other-{n}"): node(f"other-{n}") for n in range(300)}
    await look_elsewhere(await look_around(state))
    assert (
        "(node-1, other-0, other-1, other-2, other-3 and 296 more: the volume's node affinity)"
        in only(state).evidence
    )


@pytest.mark.parametrize("holder", ["replace-etcd/cordon.user-cluster-2", "somebody"])
async def test_node_cordoned_by_another_replacement_is_a_candidate(holder: str) -> None:
    """After a node has died, many replicas need a new node at the same time."""
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"]}
    state, etcd = initial_state(
        ready=False, affinity={"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}}
    )
    state.request = state.request.model_copy(update={"new_volume": True})
    state.node_ready, template = False, CLAIM_TEMPLATE
    state.stateful_set["spec"] = {"volumeClaimTemplates": [template]}
    state.claim["metadata"] = {"name": "data-kube-etcd-1"}
    etcd.objects[STORAGE_CLASS.plural, "disks"] = {"provisioner": "disks.example"}
    other = etcd.objects[NODE.plural, "node-1"]
    other["spec"]["unschedulable"], other["metadata"]["annotations"] = True, {holder: "cordoned"}
    await look_elsewhere(await look_around(state))
    assert state.volume_to_leave == ("" if holder == "somebody" else "pv")


async def test_node_is_not_taken_from_the_record_of_another_replica() -> None:
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-9"]}
    state, _ = initial_state(affinity={"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}})
    state.replica = "kube-etcd-0"
    state.pods = {state.replica: {"metadata": {"uid": "uid-0"}, "spec": {}}}
    state.claim = {"metadata": {"name": "data-kube-etcd-0"}, "spec": {"volumeName": "pv"}}
    state.record = record(Phase.RESTORING, target=TARGET)  # of kube-etcd-1, on node-2
    find_node(await observed(state))
    assert state.node["metadata"]["name"] == "node-9"


@pytest.mark.parametrize("consent", [True, False])
async def test_deleted_node_is_refused_unless_a_new_volume_is_requested(consent: bool) -> None:
    """The node's pod is gone as well, so only the volume's affinity identifies the node."""
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"]}
    state, etcd = initial_state(affinity={"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}})
    del etcd.objects[NODE.plural, "node-2"]
    state.node, state.record = {}, None
    state.request = state.request.model_copy(update={"new_volume": consent})
    template = CLAIM_TEMPLATE
    state.stateful_set["spec"] = {"volumeClaimTemplates": [template]}
    state.claim["metadata"] = {"name": "data-kube-etcd-1", "uid": "claim"}
    etcd.objects[STORAGE_CLASS.plural, "disks"] = {"provisioner": "disks.example"}
    find_node(await observed(state))
    check_readiness(state)
    await look_elsewhere(state)
    assert (state.node["metadata"]["name"], state.node_ready) == ("node-2", False)
    assert state.volume_to_leave == ("pv" if consent else "")
    assert state.findings.refused is not consent
    assert "only node-2, which was deleted, can use PersistentVolume pv" in state.findings.checks[-1].evidence


@pytest.mark.parametrize("ready", [True, False])
async def test_node_of_a_force_deleted_pod_is_the_dead_node_of_its_volume(ready: bool) -> None:
    """The recreated pod is unschedulable. If the volume's node is Ready, that has another cause, and is refused."""
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"]}
    state, _ = initial_state(
        ready=ready, affinity={"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}}
    )
    state.node, state.record = {}, None
    find_node(await observed(state))
    assert bool(state.node) is not ready
    assert state.findings.refused is ready

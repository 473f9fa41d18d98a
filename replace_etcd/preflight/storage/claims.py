"""Preflight: checks that the new pod's claims are bound, and gives the remedy for a lost or terminating data claim.

A terminating claim exists as long as its pod does. The next pod gets a new claim with an empty volume, on which a
member that is still listed rejoins under its old ID, without the votes and the writes that it has acknowledged. So the
remedy removes the member first, and deletes the pod only if that succeeds. The next replacement resumes from there.
"""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.kubectl_commands import delete_pod, kubectl, patch
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.placement.storage import claim_problem, claims_of, volume_problem
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.members.membership import command_for_people
from replace_etcd.preflight.state import PreflightState, refuse_unless_removed
from replace_etcd.preflight.storage.new_volume import claim_being_left

NAME = "volume of the new pod"


def check_claims(state: PreflightState) -> None:
    """Check that the new pod can mount its claims. This check runs last, because its remedy removes the member."""
    if state.claim or state.pod_volume:
        _check_other_claims(state)
    if not state.claim:
        return
    metadata, bound = state.claim["metadata"], state.claim["spec"].get("volumeName")
    is_deleted = bool(metadata.get("deletionTimestamp"))
    if metadata["uid"] == claim_being_left(state) or (state.volume_to_leave and not is_deleted):
        return
    volume = state.around.volumes.get(bound)
    of_volume = volume_problem(bound, volume) if bound and state.around.sees_volumes else ""
    evidence = "; ".join(filter(None, [claim_problem(state.claim), of_volume]))
    knows_node = state.node_ready and state.around.sees_nodes
    if not evidence and volume is not None and knows_node and not volume_fits(volume, state.node):
        node = state.node["metadata"]["name"]
        evidence = f"the node affinity of PersistentVolume {bound} does not match the labels of {node}"
        refuse_unless_removed(state, NAME, evidence, f"restore the labels of {node}")
    elif not evidence:
        state.findings.ok(NAME, f"claim {metadata['name']} is bound to {bound}")
    elif is_deleted:  # no pod can mount it, not even the utility Pod
        is_usable = state.node_ready and not of_volume
        state.findings.refuse(NAME, evidence, way_to_new_claim(state, same_volume=bound if is_usable else ""))
    else:
        way_out = way_to_new_claim(state) if bound else "provide a PersistentVolume for the claim"
        refuse_unless_removed(state, NAME, evidence, way_out)


def way_to_new_claim(state: PreflightState, same_volume: str = "") -> WayOut:
    """Return the remedy that gives the replica a new claim.

    If `same_volume` is given, that PersistentVolume is reserved for the new claim, and keeps its data.
    """
    if state.findings.refused and not state.is_removed:
        return WayOut(
            sentence=(
                f"resolve the other refusals, then plan again to get the commands; do not delete {state.replica}: its"
                " member would rejoin on an empty volume, without the writes that it has acknowledged"
            )
        )
    steps = [delete_pod(state.namespace, state.replica)]
    if state.claim and not state.claim["metadata"].get("deletionTimestamp"):
        steps.insert(
            0, kubectl(state.namespace, "delete", "pvc", state.claim["metadata"]["name"], "--wait=false")
        )
    if same_volume:
        # Without the uid, the reference reserves the volume for the next claim of this name, and nothing reclaims it.
        steps.insert(0, patch("", "pv", same_volume, {"spec": {"claimRef": {"uid": None}}}))
    sentence = "let the StatefulSet create the pod and its claim again"
    if not state.is_removed:
        steps.insert(0, command_for_people(state, ["member", "remove", state.failed_member.id]))
        sentence = f"remove the member, and only then {sentence}"
    if not same_volume:
        sentence = f"make sure that the claim's StorageClass can provide a volume; {sentence}"
    return WayOut(sentence=sentence, commands=[" && ".join(steps)], afterwards="then start again")


def _check_other_claims(state: PreflightState) -> None:
    templates = state.stateful_set["spec"].get("volumeClaimTemplates") or []
    created = {f"{each['metadata']['name']}-{state.replica}" for each in templates}
    for name in claims_of(new_pod(state.stateful_set, state.replica)):
        if state.claim and name == state.claim["metadata"]["name"]:
            continue
        claim = state.around.claims.get(name)
        if claim is None and name not in created:
            refuse_unless_removed(state, NAME, f"claim {name} does not exist", "create the claim")
        elif claim is not None and (problem := claim_problem(claim)):
            # Kubernetes binds a Pending claim when its pod is scheduled, and the controller recreates a deleted claim.
            is_temporary = _is_pending(claim) or (
                name in created and "deletionTimestamp" in claim["metadata"]
            )
            way_out = "make sure that the claim gets a volume on the same node as the data volume"
            if is_temporary:
                state.findings.warn(NAME, problem, way_out)
            else:
                refuse_unless_removed(state, NAME, problem, way_out)


def _is_pending(claim: Object) -> bool:
    return bool((claim.get("status") or {}).get("phase") == "Pending")

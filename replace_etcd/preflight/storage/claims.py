"""Preflight: checks that the new pod's claims are bound, and gives the remedy for a lost or terminating data claim.

A terminating claim exists as long as its pod does. The next pod gets a new claim with an empty volume, on which a
member that is still listed rejoins under its old ID, without the votes and the writes that it has acknowledged. So the
remedy removes the member first, and deletes the pod only if that succeeds. The next replacement resumes from there.
"""

from replace_etcd.kubernetes.kubectl_commands import delete_pod, kubectl, patch
from replace_etcd.kubernetes.objects import Claim
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.placement.storage import claim_problem, volume_problem
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.models.commands import in_sequence
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.preflight.facts import (
    Manifest,
    Members,
    ReplacedMember,
    ReplicaNode,
    ReplicaVolume,
    Resumption,
)
from replace_etcd.preflight.storage.new_volume import claim_being_left

NAME = "volume of the new pod"


def check_data_claim(
    members: Members,
    replaced: ReplacedMember,
    resumption: Resumption,
    claim: Claim,
    *,
    node: ReplicaNode,
    around: Surroundings,
    is_left: bool,
    is_refused: bool,
) -> list[Check]:
    """Check that the new pod can mount the data's claim. `is_left` says that the replica moves to a new claim."""
    is_deleted = claim.is_terminating
    if claim.uid == claim_being_left(resumption) or (is_left and not is_deleted):
        return []
    bound = claim.volume_name
    volume = around.volumes.get(bound)
    volume_issue = volume_problem(bound, volume) if bound and around.sees_volumes else ""
    evidence = [*filter(None, [claim_problem(claim), volume_issue])]
    knows_node = node.is_ready and around.sees_nodes
    if not evidence and volume is not None and knows_node and not volume_fits(volume, node.found):
        misfit = f"the node affinity of PersistentVolume {bound} does not match the labels of {node.name}"
        return [resumption.refuse_unless_removed(NAME, misfit, f"restore the labels of {node.name}")]
    if not evidence:
        return [Check.ok(NAME, f"claim {claim.name} is bound to {bound}")]
    if not bound and not is_deleted:
        return [resumption.refuse_unless_removed(NAME, evidence, "provide a PersistentVolume for the claim")]
    same_volume = bound if is_deleted and node.is_ready and not volume_issue else ""
    remedy = remedy_with_new_claim(members, replaced, resumption, claim, same_volume, is_refused=is_refused)
    if is_deleted:  # no pod can mount it, not even the utility Pod
        return [Check.refuse(NAME, evidence, remedy)]
    return [resumption.refuse_unless_removed(NAME, evidence, remedy)]


def remedy_with_new_claim(
    members: Members,
    replaced: ReplacedMember,
    resumption: Resumption,
    claim: Claim,
    same_volume: str = "",
    *,
    is_refused: bool,
) -> Remedy:
    """Return the remedy that gives the replica a new claim; without commands if another check refuses.

    If `same_volume` is given, that PersistentVolume is reserved for the new claim, and keeps its data.
    """
    namespace = members.observed.namespace
    if is_refused and not resumption.is_removed:
        return Remedy.of(
            f"resolve the other refusals, and do not delete {replaced.replica}",
            why=f"if {replaced.replica} were deleted, its member would rejoin on an empty volume, without the"
            f" writes that it has acknowledged",
        ).then("plan again to get the commands")
    steps = [delete_pod(namespace, replaced.replica)]
    if claim and not claim.is_terminating:
        steps.insert(0, kubectl(namespace, "delete", "pvc", claim.name, "--wait=false"))
    if same_volume:
        # Without the uid, the reference reserves the volume for the next claim of this name, and nothing reclaims it.
        steps.insert(0, patch("", "pv", same_volume, {"spec": {"claimRef": {"uid": None}}}))
    action = "let the StatefulSet create the pod and its claim again"
    if not resumption.is_removed:
        steps.insert(0, members.command_for_people(["member", "remove", replaced.member.id]))
        action = "remove the member before you let the StatefulSet create the pod and its claim again"
    remedy = Remedy.of(action, in_sequence(*steps)).then_start_again()
    if same_volume:
        return remedy
    return Remedy.of("make sure that the claim's StorageClass can provide a volume").followed_by(remedy)


def check_other_claims(
    manifest: Manifest, replica: str, volume: ReplicaVolume, claims: dict[str, Claim], resumption: Resumption
) -> list[Check]:
    """Check that the new pod can mount the claims that do not have etcd's data."""
    created = manifest.stateful_set.claim_names(replica)
    checks = []
    for name in new_pod(manifest.stateful_set, replica).claim_names:
        if volume.claim and name == volume.claim.name:
            continue
        claim = claims.get(name)
        if claim is None and name not in created:
            checks.append(
                resumption.refuse_unless_removed(NAME, f"claim {name} does not exist", "create the claim")
            )
        elif claim is not None and (problem := claim_problem(claim)):
            # Kubernetes binds a Pending claim when its pod is scheduled, and the controller recreates a deleted claim.
            is_temporary = claim.phase == "Pending" or (name in created and claim.is_terminating)
            verdict = Check.warn if is_temporary else resumption.refuse_unless_removed
            remedy = "make sure that the claim gets a volume on the same node as the data volume"
            checks.append(verdict(NAME, problem, remedy))
    return checks

"""Preflight: checks that a replica can start on a new volume, on its own node or on another one.

The StatefulSet controller recreates a deleted claim from its template, and the new claim needs a volume on a node that
can run the pod. These checks predict that, so that a plan can refuse. A run then tries the volume before the removal.
"""

from dataclasses import replace

from replace_etcd.kubernetes.objects import Claim, Node, StorageClass
from replace_etcd.kubernetes.placement.binding import Binding
from replace_etcd.kubernetes.placement.nodes import is_deleted
from replace_etcd.kubernetes.placement.storage import trial_claim_name
from replace_etcd.kubernetes.pods.volume_trial import claim_from_template
from replace_etcd.models.free_volumes import VolumeDemand, has_room
from replace_etcd.models.plan import NEW_VOLUME, Check, Verdict
from replace_etcd.models.remedy import START_AGAIN, Remedy
from replace_etcd.observation.surroundings import NewStorage
from replace_etcd.preflight.facts import Judged, Manifest, Placement, ReplicaNode, Resumption

NAME = NEW_VOLUME
NODES_SHOWN = 5
DEFAULT_CLASS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)


IN_PLACE_INSTEAD = f"{START_AGAIN} with --procedure in-place"


def or_move(remedy: Remedy) -> Remedy:
    """Return the remedy for a volume or a node, with `--new-volume` as the alternative unless the run is held."""
    return remedy.otherwise(
        "if that is not possible, move the member to a new volume with --new-volume",
        while_held=f"if that is not possible, resolve abandon, and {START_AGAIN} with --new-volume",
    )


def check_consent(
    replica: str, claim: Claim, node: ReplicaNode, resumption: Resumption, *, is_requested: bool
) -> list[Check]:
    """Suggest `--new-volume`. Return no check if the request has that option, or an interrupted run had it."""
    has_consent = is_requested and not resumption.joins_only  # a joining member has data on the volume
    if has_consent or claim.uid == claim_being_left(resumption):
        return []
    new_run = (
        f"{START_AGAIN} with --new-volume (field new_volume). The replica then starts on another node with an empty"
        " volume, and the old volume is kept"
    )
    # The request of a running workflow cannot change.
    remedy = Remedy.of("bring the node back").otherwise(
        f"if the node is lost, {new_run}", while_held=f"if the node is lost, resolve abandon and {new_run}"
    )
    verdict = Verdict.REFUSE if is_deleted(node.found) else Verdict.WARN  # a deleted node will not come back
    return [Check.of(NAME, verdict, _only_there(replica, claim, node), remedy)]


def claim_to_bind(
    manifest: Manifest, replica: str, claim: Claim, node: ReplicaNode, places: list[Node]
) -> Judged[Claim | None]:
    """Return the replica's next claim; None, with the refusal, if the replica cannot start on one of the `places`."""
    name = claim.name
    next_claim = claim_from_template(manifest.stateful_set, replica, name)
    if next_claim is None:
        problem = f"claim {name} has no template, so the StatefulSet would not recreate it"
    elif not claim.volume_name:
        problem = f"claim {name} has no volume yet"
    elif others := [other for other in manifest.pods[replica].claim_names if other != name]:
        problem = f"the pod has other claims, too, which may be on the same node: {', '.join(others)}"
    elif not places:
        problem = f"no {'' if node.is_ready else 'other '}node can take the pod"
    else:
        return Judged(next_claim, [])
    return Judged(None, [_refuse(replica, claim, node, problem)])


def check_new_volume(
    replica: str,
    claim: Claim,
    node: ReplicaNode,
    places: list[Node],
    storage: NewStorage,
    *,
    is_tried: bool = False,
) -> Judged[Placement]:
    """Check that the replica's next claim can get a volume on a node in `places`, as far as that can be predicted."""
    binding = _after_others(storage.binding, storage.earlier) if storage.earlier else storage.binding
    has_other_class = bool(storage.assumed_class) and not _is_default(storage.storage_class)
    # If only an assumed StorageClass has the problem, the trial of the volume decides instead.
    if binding.problem and not (is_tried and has_other_class and storage.storage_class):
        return Judged(Placement(), [_refuse(replica, claim, node, binding.problem)])
    placement = Placement(
        volume_to_leave=claim.volume_name,
        trial_claim=trial_claim_name(claim.name) if is_tried else "",
        places=places,
        free_volumes=binding.volumes,
    )
    where = ", ".join(place.name for place in places[:NODES_SHOWN])
    evidence = _only_there(replica, claim, node)
    evidence += f"; that volume is kept, and the replica gets a new volume (possible nodes: {where})"
    doubt = binding.doubt
    if has_other_class:
        doubt = (
            "the new claim gets the default StorageClass, but only the old claim's class"
            f" {storage.assumed_class} was checked"
        )
    if not doubt:
        return Judged(placement, [Check.ok(NAME, evidence)])
    outcome = (
        "rolls back before the removal"
        if is_tried
        else "holds after the removal, with the scheduler's reason"
    )
    remedy = Remedy.of(
        "check that the new claim can get a volume",
        why=f"if the pod cannot use the new volume, the run {outcome}",
    )
    return Judged(placement, [Check.warn(NAME, [evidence, doubt], remedy)])


def _only_there(replica: str, claim: Claim, node: ReplicaNode) -> str:
    if node.is_ready:
        return f"{replica} is to leave PersistentVolume {claim.volume_name or None} on {node.name}"
    how = "was deleted" if is_deleted(node.found) else "is not Ready"
    return f"only {node.name}, which {how}, can use PersistentVolume {claim.volume_name} of {replica}"


def _refuse(replica: str, claim: Claim, node: ReplicaNode, problem: str) -> Check:
    remedy = f"fix this problem, or bring {node.name} back"
    if node.is_ready:
        remedy = "fix this problem, or leave the member on its volume"
    return Check.refuse(NAME, f"{_only_there(replica, claim, node)}, and {problem}", remedy)


def claim_being_left(resumption: Resumption) -> str:
    """Return the UID of the claim that an earlier `--new-volume` run was about to delete; empty if there is none."""
    target = resumption.unfinished.target if resumption.is_removed else None
    return target.claim_uid if target and target.volume_to_leave else ""


def _is_default(storage_class: StorageClass | None) -> bool:
    annotations = storage_class.annotations if storage_class else {}
    return any(annotations.get(key) == "true" for key in DEFAULT_CLASS)


def _after_others(binding: Binding, earlier: dict[str, VolumeDemand]) -> Binding:
    """Take one volume away for each replacement that competes for the same volumes."""
    own = VolumeDemand(volumes=binding.volumes)
    rivals = [name for name, demand in earlier.items() if demand.competes_with(own)]
    if has_room(own, earlier.values()):
        return replace(binding, volumes=binding.volumes[len(rivals) :])
    return Binding(
        problem=f"the free volumes ({', '.join(binding.volumes[:NODES_SHOWN])}) are not enough: the replacement of"
        f" {', '.join(rivals[:NODES_SHOWN])} needs a new volume, too"
    )

"""Preflight: checks that a replica whose volume is on a dead node can start on another node, with a new volume.

A local disk can be used only on its own node, and is lost with that node. The StatefulSet controller recreates a
deleted claim from its template, and the new claim needs a volume on a node that can run the pod. All of this is checked
before the member is removed, because removing it is useless if the new member cannot start.
"""

from dataclasses import replace

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.placement.binding import Binding
from replace_etcd.kubernetes.placement.nodes import is_deleted
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.models.free_volumes import VolumeDemand, has_room
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.way_out import START_AGAIN, WayOut
from replace_etcd.observation.surroundings import NewStorage
from replace_etcd.preflight.facts import Judged, Manifest, Placement, ReplicaNode, Resumption

NAME = "new volume"
NODES_SHOWN = 5
DEFAULT_CLASS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)


def check_consent(
    replica: str, claim: Object, node: ReplicaNode, resumption: Resumption, *, is_requested: bool
) -> list[Check]:
    """Suggest `--new-volume`, unless the request has that option, or an earlier run with it was interrupted."""
    has_consent = is_requested and not resumption.joins_only  # a joining member has data on the volume
    if has_consent or claim["metadata"]["uid"] == claim_being_left(resumption):
        return []
    if_lost = "bring the node back; if it is lost,"
    new_run = (
        f"{START_AGAIN} with --new-volume (field new_volume): the replica then starts on another node with an empty"
        " volume, and the old volume is kept"
    )
    # The request of a running workflow cannot change.
    way_out = WayOut.of(f"{if_lost} {new_run}").with_hold(sentence=f"{if_lost} resolve abandon and {new_run}")
    verdict = Verdict.REFUSE if is_deleted(node.found) else Verdict.WARN  # a deleted node will not come back
    return [Check.of(NAME, verdict, _only_there(replica, claim, node), way_out)]


def claim_to_bind(
    manifest: Manifest, replica: str, claim: Object, node: ReplicaNode, places: list[Object]
) -> Judged[Object | None]:
    """Return the replica's next claim; None, with the refusal, if the replica cannot start on one of the `places`."""
    name = claim["metadata"]["name"]
    next_claim = _from_template(manifest, replica, name)
    if next_claim is None:
        problem = f"claim {name} has no template, so the StatefulSet would not recreate it"
    elif others := [each for each in claims_of(manifest.pods[replica]) if each != name]:
        problem = f"the pod has other claims, too, which may be on the same node: {', '.join(others)}"
    elif not places:
        problem = "no other node can take the pod"
    else:
        return Judged(next_claim, [])
    return Judged(None, [_refuse(replica, claim, node, problem)])


def check_new_volume(
    replica: str, claim: Object, node: ReplicaNode, places: list[Object], storage: NewStorage
) -> Judged[Placement]:
    """Check that the replica's next claim can get a volume on a node in `places`."""
    binding = _after_others(storage.binding, storage.earlier) if storage.earlier else storage.binding
    if binding.problem:
        return Judged(Placement(), [_refuse(replica, claim, node, binding.problem)])
    placement = Placement(volume_to_leave=claim["spec"]["volumeName"], free_volumes=binding.volumes)
    where = ", ".join(place["metadata"]["name"] for place in places[:NODES_SHOWN])
    evidence = _only_there(replica, claim, node)
    evidence += f"; that volume is kept, and the replica gets a new volume (possible nodes: {where})"
    doubt = binding.doubt
    if storage.assumed_class and not _is_default(storage.storage_class):
        doubt = (
            "the new claim gets the default StorageClass, but only the old claim's class"
            f" {storage.assumed_class} was checked"
        )
    if not doubt:
        return Judged(placement, [Check.ok(NAME, evidence)])
    way_out = (
        "if the pod cannot use the new volume, the run holds after the removal, with the scheduler's reason"
    )
    return Judged(placement, [Check.warn(NAME, [evidence, doubt], way_out)])


def _only_there(replica: str, claim: Object, node: ReplicaNode) -> str:
    how = "was deleted" if is_deleted(node.found) else "is not Ready"
    return (
        f"only {node.name}, which {how}, can use PersistentVolume {claim['spec']['volumeName']} of {replica}"
    )


def _refuse(replica: str, claim: Object, node: ReplicaNode, problem: str) -> Check:
    way_out = f"fix this problem, or bring {node.name} back"
    return Check.refuse(NAME, f"{_only_there(replica, claim, node)}, and {problem}", way_out)


def claim_being_left(resumption: Resumption) -> str:
    """Return the UID of the claim that an earlier `--new-volume` run was about to delete; empty if there is none."""
    target = resumption.unfinished.target if resumption.is_removed else None
    return target.claim_uid if target and target.volume_to_leave else ""


def _from_template(manifest: Manifest, replica: str, name: str) -> Object | None:
    """Return the claim that the StatefulSet controller will create; None if the old claim has no template."""
    for template in manifest.stateful_set["spec"].get("volumeClaimTemplates") or []:
        if name == f"{template['metadata']['name']}-{replica}":
            metadata = {**template["metadata"], "name": name, "namespace": manifest.namespace}
            return {"metadata": metadata, "spec": template["spec"]}
    return None


def _is_default(storage_class: Object | None) -> bool:
    annotations = (storage_class or {}).get("metadata", {}).get("annotations") or {}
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

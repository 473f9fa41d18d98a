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
from replace_etcd.observation.surroundings import NewStorage
from replace_etcd.preflight.state import PreflightState

NAME = "new volume"
NODES_SHOWN = 5
DEFAULT_CLASS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)


def claim_to_bind(state: PreflightState, places: list[Object]) -> Object | None:
    """Return the replica's next claim. If there is none, report why, or suggest `--new-volume` if it is not set."""
    consent = state.request.new_volume and not state.joins_only  # a joining member has data on the volume
    if not consent and state.claim["metadata"]["uid"] != claim_being_left(state):
        way_out = (
            "bring the node back; if it is lost, start again with --new-volume (field new_volume): the replica then"
            " starts on another node with an empty volume, and the old volume is kept"
        )
        # A deleted node will not come back.
        report = state.findings.refuse if is_deleted(state.node) else state.findings.warn
        report(NAME, _only_there(state), way_out)
        return None
    claim = _new_claim(state)
    if claim is None:
        problem = f"claim {state.claim['metadata']['name']} has no template, so the StatefulSet would not recreate it"
    elif others := _other_claims(state):
        problem = f"the pod has other claims, too, which may be on the same node: {', '.join(others)}"
    elif not places:
        problem = "no other node can take the pod"
    else:
        return claim
    _refuse(state, problem)
    return None


def check_new_volume(state: PreflightState, places: list[Object], storage: NewStorage) -> None:
    """Check that the replica's next claim can get a volume on a node in `places`."""
    binding = _after_others(storage.binding, storage.earlier) if storage.earlier else storage.binding
    if binding.problem:
        _refuse(state, binding.problem)
        return
    state.volume_to_leave, state.free_volumes = state.claim["spec"]["volumeName"], binding.volumes
    where = ", ".join(place["metadata"]["name"] for place in places[:NODES_SHOWN])
    evidence = f"{_only_there(state)}; that volume is kept, and the replica gets a new volume (possible nodes: {where})"
    doubt, name = binding.doubt, storage.assumed_class
    if name and not _is_default(storage.storage_class):
        doubt = (
            f"the new claim gets the default StorageClass, but only the old claim's class {name} was checked"
        )
    if doubt:
        way_out = "if the pod cannot use the new volume, the run holds after the removal, with the scheduler's reason"
        state.findings.warn(NAME, f"{evidence}; {doubt}", way_out)
    else:
        state.findings.ok(NAME, evidence)


def _only_there(state: PreflightState) -> str:
    name, node = state.claim["spec"]["volumeName"], state.node["metadata"]["name"]
    how = "was deleted" if is_deleted(state.node) else "is not Ready"
    return f"only {node}, which {how}, can use PersistentVolume {name} of {state.replica}"


def _refuse(state: PreflightState, problem: str) -> None:
    way_out = f"fix this problem, or bring {state.node['metadata']['name']} back"
    state.findings.refuse(NAME, f"{_only_there(state)}, and {problem}", way_out)


def claim_being_left(state: PreflightState) -> str:
    """Return the UID of the claim that an earlier `--new-volume` run was about to delete; empty if there is none."""
    target = state.begun if state.is_removed else None
    return target.claim_uid if target and target.volume_to_leave else ""


def _new_claim(state: PreflightState) -> Object | None:
    """Return the claim that the StatefulSet controller will create; None if the old claim has no template."""
    name = state.claim["metadata"]["name"]
    for template in state.stateful_set["spec"].get("volumeClaimTemplates") or []:
        if name == f"{template['metadata']['name']}-{state.replica}":
            metadata = {**template["metadata"], "name": name, "namespace": state.namespace}
            return {"metadata": metadata, "spec": template["spec"]}
    return None


def _other_claims(state: PreflightState) -> list[str]:
    return [each for each in claims_of(state.pods[state.replica]) if each != state.claim["metadata"]["name"]]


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

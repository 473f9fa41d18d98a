"""Preflight: checks that a replica whose volume is on a dead node can start on another node, with a new volume.

A local disk can be used only on its own node, and is lost with that node. The StatefulSet controller recreates a
deleted claim from its template, and the new claim needs a volume on a node that can run the pod. All of this is checked
before the member is removed, because removing it is useless if the new member cannot start.
"""

from dataclasses import replace

from replace_etcd.cluster import CLAIM, STORAGE_CLASS, VOLUME, Object
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.placement.binding import Binding, class_of, matching_volumes, predict_binding
from replace_etcd.kubernetes.placement.nodes import is_deleted, node_is_ready
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.models.free_volumes import VolumeDemand, has_room
from replace_etcd.models.phase import PAST_THE_REMOVAL
from replace_etcd.preflight.state import PreflightState
from replace_etcd.record.node_holders import read_record

NAME = "new volume"
NODES_SHOWN = 5
DEFAULT_CLASS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)


async def check_new_volume(state: PreflightState, places: list[Object]) -> None:
    """Check that the replica can get a new volume on a node in `places`, or suggest `--new-volume` if it is not set."""
    name, node = state.claim["spec"]["volumeName"], state.node["metadata"]["name"]
    how = "was deleted" if is_deleted(state.node) else "is not Ready"
    only_there = f"only {node}, which {how}, can use PersistentVolume {name} of {state.replica}"
    consent = state.request.new_volume and not state.joins_only  # a joining member has data on the volume
    if not consent and state.claim["metadata"]["uid"] != claim_being_left(state):
        way_out = (
            "bring the node back; if it is lost, start again with --new-volume (field new_volume): the replica then"
            " starts on another node with an empty volume, and the old volume is kept"
        )
        if is_deleted(state.node):  # a deleted node will not come back
            state.findings.refuse(NAME, only_there, way_out)
        else:
            state.findings.warn(NAME, only_there, way_out)
        return
    claim = _new_claim(state)
    if claim is None:
        problem = f"claim {state.claim['metadata']['name']} has no template, so the StatefulSet would not recreate it"
    elif others := _other_claims(state):
        problem = f"the pod has other claims, too, which may be on the same node: {', '.join(others)}"
    elif not places:
        problem = "no other node can take the pod"
    else:
        binding = await _predict(state, claim, places)
        if not (problem := binding.problem):
            _accept(state, binding, only_there, places)
            return
    state.findings.refuse(NAME, f"{only_there}, and {problem}", f"fix this problem, or bring {node} back")


def _accept(state: PreflightState, binding: Binding, only_there: str, places: list[Object]) -> None:
    state.volume_to_leave, state.free_volumes = state.claim["spec"]["volumeName"], binding.volumes
    where = ", ".join(place["metadata"]["name"] for place in places[:NODES_SHOWN])
    evidence = (
        f"{only_there}; that volume is kept, and the replica gets a new volume (possible nodes: {where})"
    )
    if binding.doubt:
        way_out = "if the pod cannot use the new volume, the run holds after the removal, with the scheduler's reason"
        state.findings.warn(NAME, f"{evidence}; {binding.doubt}", way_out)
    else:
        state.findings.ok(NAME, evidence)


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


async def _predict(state: PreflightState, claim: Object, places: list[Object]) -> Binding:
    """Predict the new claim's binding. A template without a class gets the default class, as the old claim did."""
    cluster, takes_default = state.tools.cluster, class_of(claim) is None
    if takes_default:
        claim = {**claim, "spec": {**claim["spec"], "storageClassName": class_of(state.claim)}}
    name = class_of(claim)
    storage_class = await cluster.get(STORAGE_CLASS, name) if name else None
    volumes = await cluster.find(VOLUME)
    binding = predict_binding(claim, storage_class, volumes, places)
    if binding.volumes and not state.is_removed:
        binding = _after_others(binding, await _earlier_demands(state, volumes))
    if takes_default and name and not _is_default(storage_class):
        doubt = (
            f"the new claim gets the default StorageClass, but only the old claim's class {name} was checked"
        )
        return replace(binding, doubt=doubt)
    return binding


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


async def _earlier_demands(state: PreflightState, volumes: list[Object]) -> dict[str, VolumeDemand]:
    """Return the demands of other replacements that are about to leave a volume, and have precedence over this one.

    A replacement has precedence if it has removed its member, or began earlier.
    """
    tools, demands = state.tools, {}
    ready = [node for node in state.around.nodes if node_is_ready(node)]
    own = await read_record(tools, state.namespace)
    for volume in volumes:
        user = volume["spec"].get("claimRef") or {}
        namespace = user.get("namespace", state.namespace)
        is_bound = (volume.get("status") or {}).get("phase") == "Bound"
        if namespace == state.namespace or not is_bound or any(volume_fits(volume, node) for node in ready):
            continue
        try:
            record = await read_record(tools, namespace)
        except Forbidden:  # this worker replaces nothing in that namespace
            continue
        if not (record and record.target and record.target.volume_to_leave == volume["metadata"]["name"]):
            continue
        has_precedence = (
            own is None or record.furthest in PAST_THE_REMOVAL or record.started_at < own.started_at
        )
        if has_precedence and (claim := await tools.cluster.get(CLAIM, user["name"], namespace)):
            names = [each["metadata"]["name"] for each in matching_volumes(claim, volumes)]
            demands[namespace] = VolumeDemand(volumes=names)
    return demands

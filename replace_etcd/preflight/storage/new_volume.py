"""Preflight: checks that a replica whose volume is on a dead node can start on another node, with a new volume.

A local disk can be used only on its own node, and is lost with that node. The StatefulSet controller recreates a
deleted claim from its template, and the new claim needs a volume on a node that can run the pod. All of this is checked
before the member is removed, because removing it is useless if the new member cannot start.
"""

from collections.abc import Collection

from replace_etcd.cluster import CLAIM, NODE, STORAGE_CLASS, VOLUME, Object
from replace_etcd.kubernetes.placement.nodes import is_deleted, node_is_ready
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.placement.storage import NO_PROVISIONER, fits_claim
from replace_etcd.preflight.state import PreflightState

NAME = "new volume"
NODES_SHOWN = 5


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
    template = _claim_template(state)
    if template is None:
        problem = f"claim {state.claim['metadata']['name']} has no template, so the StatefulSet would not recreate it"
    elif others := _other_claims(state):
        problem = f"the pod has other claims, too, which may be on the same node: {', '.join(others)}"
    else:
        problem = await _place_problem(state, template, places)
    if problem:
        state.findings.refuse(NAME, f"{only_there}, and {problem}", f"fix this problem, or bring {node} back")
        return
    state.volume_to_leave = name
    where = ", ".join(place["metadata"]["name"] for place in places[:NODES_SHOWN])
    state.findings.ok(
        NAME,
        f"{only_there}; that volume is kept, and the replica gets a new volume (possible nodes: {where})",
    )


async def is_volume_lost(state: PreflightState, silent: Collection[str]) -> bool:
    """Whether a resumed run has `--new-volume`, and no Ready node can use the volume of the only unresponsive pod."""
    if not state.request.new_volume or state.record is None or len(silent) != 1:
        return False
    (pod,) = silent
    nodes = [node for node in await state.tools.cluster.find(NODE) if node_is_ready(node)]
    for name in claims_of(state.pods[pod]):
        claim = await state.tools.cluster.get(CLAIM, name, state.namespace)
        bound = claim["spec"].get("volumeName") if claim else None
        volume = await state.tools.cluster.get(VOLUME, bound) if bound else None
        if volume is not None and not any(volume_fits(volume, node) for node in nodes):
            return True
    return False


def claim_being_left(state: PreflightState) -> str:
    """Return the UID of the claim that an earlier `--new-volume` run was about to delete; empty if there is none."""
    target = state.record.target if state.record and state.is_removed else None
    return target.claim_uid if target and target.volume_to_leave else ""


def _claim_template(state: PreflightState) -> Object | None:
    """Return the spec from which the StatefulSet controller recreates the claim; None if the claim has no template."""
    for template in state.stateful_set["spec"].get("volumeClaimTemplates") or []:
        if state.claim["metadata"]["name"] == f"{template['metadata']['name']}-{state.replica}":
            used: Object = {
                "storageClassName": state.claim["spec"].get("storageClassName"),
                **template["spec"],
            }
            return used
    return None


def _other_claims(state: PreflightState) -> list[str]:
    return [each for each in claims_of(state.pods[state.replica]) if each != state.claim["metadata"]["name"]]


def claims_of(pod: Object) -> list[str]:
    """Return the names of the claims that a pod mounts."""
    volumes = pod["spec"].get("volumes") or []
    return [each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each]


async def _place_problem(state: PreflightState, wanted: Object, places: list[Object]) -> str:
    """Return why the replica cannot start elsewhere: no node fits, or no volume is free and none can be provisioned."""
    if not places:
        return "no other node can take the pod"
    class_name = wanted["storageClassName"] or ""
    found = await state.tools.cluster.get(STORAGE_CLASS, class_name) if class_name else None
    if found is not None and found["provisioner"] != NO_PROVISIONER:
        return ""
    free = [volume for volume in await state.tools.cluster.find(VOLUME) if fits_claim(volume, wanted)]
    if any(volume_fits(volume, place) for volume in free for place in places):
        return ""
    nodes = ", ".join(place["metadata"]["name"] for place in places[:NODES_SHOWN])
    size = wanted["resources"]["requests"]["storage"]
    return f"no PersistentVolume of class {class_name!r} with {size} is free on {nodes}"

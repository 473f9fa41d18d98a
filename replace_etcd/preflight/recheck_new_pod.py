"""Checks right before the eviction and the removal that the new pod can still start, reusing the recheck's reads.

After the eviction the controller creates the new pod, which stays Pending because of the cordon. That pod has been
admitted and is the pod that will run, so it is checked instead of the template.
"""

from dataclasses import dataclass, field

from replace_etcd.cluster import Object
from replace_etcd.errors import NotYet, PreconditionFailed
from replace_etcd.kubernetes.edits.stateful_set import read_stateful_set
from replace_etcd.kubernetes.placement.node_fit import obstacles_on
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.placement.storage import claim_problem, volume_problem
from replace_etcd.kubernetes.pods.new_pod import lasting_finalizers, new_pod, try_admission
from replace_etcd.kubernetes.pods.utility_pod import utility_pod_name
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.toolbox import Toolbox


@dataclass
class NewPodObjects:
    """The objects that the recheck has already read. `volume` is read only before the removal."""

    claim: Object = field(default_factory=dict)
    volume: Object | None = None
    node: Object = field(default_factory=dict)
    pods: list[Object] = field(default_factory=list)


async def recheck_new_pod(
    tools: Toolbox, target: ReplacementTarget, read: NewPodObjects, *, is_evicted: bool
) -> None:
    """Raise `PreconditionFailed` with every reason why the old pod would not terminate or the new pod would not start.

    Nothing is checked if the member is already removed, because continuing is then always better than stopping. Nothing
    is checked with `--new-volume` either, because the replacement is planned again on the next node.
    """
    if target.is_removed or target.volume_to_leave:
        return
    pods = {pod["metadata"]["name"]: pod for pod in read.pods}
    pod = pods.pop(target.replica, None)
    utility = pods.pop(utility_pod_name(target, tools.settings), None)
    problems = [claim_problem(read.claim)] if read.claim else []
    if not is_evicted:
        survivors = [pods[survivor.pod] for survivor in target.survivors]
        if pod is not None and (finalizers := lasting_finalizers(pod, survivors)):
            problems.append(
                f"pod {target.replica} would not terminate: it has the finalizer {', '.join(finalizers)}"
            )
    if is_evicted or not target.data_volume.follows_replica:  # the last moment before the removal
        if name := (read.claim.get("spec") or {}).get("volumeName"):
            problems.append(volume_problem(name, read.volume))
        if pod is None or not is_evicted:
            ending = [each for each in (pod, utility) if each]
            pod = new_pod(await read_stateful_set(tools, target), target.replica)
            if refused := (await try_admission(tools.cluster, pod, ending)).refused:
                problems.append(f"the new pod is not admitted: {refused}")
        if node_is_ready(read.node):
            others = list(pods.values())
            found = obstacles_on(read.node, pod, others=others, nodes=[read.node], volume=read.volume)
            problems += [f"the new pod cannot be scheduled: {each.reason}" for each in found]
    if any(problems):
        raise PreconditionFailed("; ".join(filter(None, problems)))
    if is_evicted and pod is not None and (gates := pod["spec"].get("schedulingGates")):
        raise NotYet(f"the new pod still has the scheduling gate {', '.join(gate['name'] for gate in gates)}")

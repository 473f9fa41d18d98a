"""The trials before a hand-over. A trial Pod starts no member, and one that a quota refuses shows nothing."""

from contextlib import suppress

from replace_etcd.cluster import POD, Condition, Object
from replace_etcd.errors import Forbidden, Invalid, NotYet
from replace_etcd.kubernetes.placement.scheduling import required
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.new_pod import as_admitted, try_admission
from replace_etcd.kubernetes.shapes.pod_template import owner_reference
from replace_etcd.observation.own_pod import HandOver
from replace_etcd.toolbox import Toolbox


async def try_own_pod(tools: Toolbox, seen: HandOver) -> tuple[Object, str]:
    """Return the pod as admission changes it, and the refusal of a dry run, if there is one."""
    answer = await try_admission(tools.cluster, seen.own, seen.leaving)
    return await as_admitted(tools.cluster, seen.own), answer.refused


async def try_scheduler(tools: Toolbox, seen: HandOver, admitted: Object) -> Object:
    """Return the condition `PodScheduled` of a Pod with the pod's tolerations, selectors and claims."""
    spec = admitted["spec"]
    manifest = _trial(tools, seen, admitted)
    trial = manifest["spec"]
    del trial["nodeName"]
    trial |= {field: spec[field] for field in ("nodeSelector", "schedulerName") if field in spec}
    terms = (required(spec, "nodeAffinity") or {}).get("nodeSelectorTerms") or []
    if seen.shares_claims:  # no container mounts the claims
        trial["volumes"] += [each for each in spec["volumes"] if "persistentVolumeClaim" in each]
    else:
        on_node = {"key": "metadata.name", "operator": "In", "values": [seen.node]}
        terms = [term | {"matchFields": [*term.get("matchFields", []), on_node]} for term in terms or [{}]]
    if terms:
        needed = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
        trial["affinity"] = {"nodeAffinity": needed}
    try:
        return _verdict_of_scheduler(
            await _run(tools, manifest, lambda pod: bool(_verdict_of_scheduler(pod)))
        )
    except NotYet as error:
        return {"status": "False", "message": f"no scheduler has handled the Pod: {error}"}


async def try_containers(tools: Toolbox, seen: HandOver) -> list[str]:
    """Start the pod's containers on the member's node; return the reasons if that fails."""
    try:
        trial = await _run(tools, _trial(tools, seen, seen.own), trial_pod.has_result)
    except NotYet as error:
        return [f"a trial Pod with the template's containers has not started: {error}"]
    return [*trial_pod.failures(trial)] if trial else []


def _trial(tools: Toolbox, seen: HandOver, pod: Object) -> Object:
    owner = owner_reference(POD, seen.replica, seen.held["metadata"]["uid"])
    manifest = trial_pod.image_trial(pod, seen.target, tools.settings, node=seen.node, owner=owner)
    return trial_pod.without_requests(manifest)


async def _run(tools: Toolbox, manifest: Object, has_result: Condition) -> Object | None:
    with suppress(Forbidden, Invalid):
        return await trial_pod.outcome_of(tools, manifest, condition=has_result)
    return None


def _verdict_of_scheduler(pod: Object | None) -> Object:
    conditions = ((pod or {}).get("status") or {}).get("conditions") or []
    return next((each for each in conditions if each["type"] == "PodScheduled"), {})

"""The trials of a member's next pod. A trial Pod starts no member."""

from collections.abc import Sequence

from replace_etcd.cluster import POD, Condition, Object
from replace_etcd.diagnosis.images import exact_release
from replace_etcd.errors import Forbidden, Invalid, NotYet
from replace_etcd.etcd.serving import container_runs
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.kubernetes.placement.resources import exceeds_quota, growth, lasting_containers
from replace_etcd.kubernetes.placement.scheduling import required
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.new_pod import as_admitted, try_admission
from replace_etcd.kubernetes.pods.utility_pod import statuses_of
from replace_etcd.kubernetes.shapes.pod_template import container_in, owner_reference
from replace_etcd.observation.own_pod import Succession
from replace_etcd.toolbox import Toolbox


async def try_own_pod(tools: Toolbox, seen: Succession, leaving: list[Object]) -> tuple[Object, str]:
    """Return the pod as admission changes it, and the refusal of a dry run, if there is one."""
    answer = await try_admission(tools.cluster, seen.own, leaving)
    return await as_admitted(tools.cluster, seen.own), answer.refused


async def try_quota(tools: Toolbox, admitted: Sequence[Object], leaving: list[Object]) -> str:
    """Return a ResourceQuota's refusal of one pod with the containers of all these pods. No quota has to be read."""
    first, *others = admitted
    containers = [container for pod in others for container in lasting_containers(pod["spec"])]
    copies = [
        {
            field: value
            for field, value in container.items()
            if field not in ("ports", "volumeMounts", "restartPolicy")
        }
        | {"name": f"of-another-member-{number}"}
        for number, container in enumerate(containers)
    ]
    spec = first["spec"] | {"containers": [*first["spec"]["containers"], *copies]}
    refusal = (await try_admission(tools.cluster, first | {"spec": spec}, leaving)).refused
    return refusal if exceeds_quota(refusal) else ""


async def try_scheduler(tools: Toolbox, seen: Succession, admitted: Object) -> Object:
    """Return the condition `PodScheduled` of a Pod with the pod's tolerations, selectors, claims and added requests."""
    spec = admitted["spec"]
    if not (seen.held and seen.node) or spec.get("nodeName"):
        return {}
    manifest = _trial(tools, seen, admitted, seen.held)
    added = {name: f"{amount:f}" for name, amount in growth(admitted, seen.held).items()}
    container_in(manifest["spec"], seen.target.container)["resources"]["requests"] |= added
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
            await _run(tools, seen, manifest, lambda pod: bool(_verdict_of_scheduler(pod)))
        )
    except NotYet as error:
        return {"status": "False", "message": f"no scheduler has handled the Pod: {error}"}
    except (Forbidden, Invalid):
        return {}


async def try_containers(tools: Toolbox, seen: Succession, *, is_required: bool = False) -> list[str] | None:
    """Start the pod's containers on the member's node; return the reasons if that fails.

    Returns None if the trial Pod is not admitted. A required trial waits for a quota instead, and then fails.
    """
    if not (seen.held and seen.node):
        return []
    manifest = _trial(tools, seen, seen.own, seen.held)
    try:
        trial = await _run(tools, seen, manifest, trial_pod.has_result, waits_for_quota=is_required)
    except NotYet as error:
        return [f"a trial Pod with the template's containers has not started: {error}"]
    except (Forbidden, Invalid) as error:
        return [f"its images cannot be tried without a trial Pod: {error.message}"] if is_required else None
    return [*trial_pod.failures(trial), *_moved_tag(seen, seen.held, trial)]


def _moved_tag(seen: Succession, held: Object, trial: Object) -> list[str]:
    """A tag such as `latest` may stand for another etcd release by now, and no rollback returns to the former image."""
    name = seen.target.container
    image = container_in(trial["spec"], name)["image"]
    if image != container_in(held["spec"], name)["image"] or "@" in image or exact_release(image):
        return []
    running, tried = (statuses_of(pod).get(name, {}).get("imageID", "") for pod in (held, trial))
    differs = running and tried and running.rpartition(":")[2] != tried.rpartition(":")[2]
    if differs and container_runs(held, name):
        return [f"{image} is another image by now; etcd runs in {running}"]
    return []


def _trial(tools: Toolbox, seen: Succession, pod: Object, held: Object) -> Object:
    target = seen.target
    owner = owner_reference(POD, seen.replica, held["metadata"]["uid"])
    manifest = trial_pod.image_trial(pod, target, tools.settings, node=seen.node, owner=owner)
    if target.restarts_old_pods:  # several members are tried at once
        manifest["metadata"]["name"] = (
            f"{tools.settings.utility_name_prefix}-{ordinal_of(seen.replica)}-template-trial"
        )
        etcd = container_in(manifest["spec"], target.container)
        if etcd["image"] == container_in(held["spec"], target.container)["image"]:
            etcd["command"] = [trial_pod.NO_PROGRAM]  # the image need not have `etcdctl` on its path
    return trial_pod.without_requests(manifest)


async def _run(
    tools: Toolbox,
    seen: Succession,
    manifest: Object,
    has_result: Condition,
    *,
    waits_for_quota: bool = False,
) -> Object:
    """A quota or a LimitRange may admit only the resources that the plan has found for our other Pods."""
    containers = [
        container | {"resources": seen.target.resources} for container in manifest["spec"]["containers"]
    ]
    smallest = manifest | {"spec": manifest["spec"] | {"containers": containers}}
    return await trial_pod.outcome_of(
        tools, manifest, smallest, condition=has_result, waits_for_quota=waits_for_quota
    )


def _verdict_of_scheduler(pod: Object | None) -> Object:
    conditions = ((pod or {}).get("status") or {}).get("conditions") or []
    return next((each for each in conditions if each["type"] == "PodScheduled"), {})

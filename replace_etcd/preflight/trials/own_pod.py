"""Tries a member's next pod before its present pod stops: admission, quota, scheduling and images. No etcd starts."""

from collections.abc import Sequence

from replace_etcd.diagnosis.evidence.images import exact_release
from replace_etcd.kubernetes.cluster import POD, Condition
from replace_etcd.kubernetes.objects import Container, NodeSelectorTerm, Pod, StatusCondition
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.kubernetes.placement.resources import exceeds_quota, growth
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.new_pod import as_admitted, try_admission
from replace_etcd.kubernetes.shapes.pod_template import owner_reference
from replace_etcd.models.errors import Forbidden, Invalid, NotYet
from replace_etcd.observation.own_pod import Succession
from replace_etcd.steps.toolbox import Toolbox


async def try_own_pod(tools: Toolbox, seen: Succession, leaving: list[Pod]) -> tuple[Pod, str]:
    """Return the pod as admission changes it, and the refusal of a dry run, if there is one."""
    answer = await try_admission(tools.cluster, seen.own, leaving)
    return await as_admitted(tools.cluster, seen.own), answer.refused


async def try_quota(tools: Toolbox, admitted: Sequence[Pod], leaving: list[Pod]) -> str:
    """Try one pod with the containers of all `admitted` pods, and return a quota's refusal. No quota is read."""
    first, *others = admitted
    containers = [container for pod in others for container in pod.lasting_containers]
    copies = [
        {
            field: value
            for field, value in container.json.items()
            if field not in ("ports", "volumeMounts", "restartPolicy")
        }
        | {"name": f"of-another-member-{number}"}
        for number, container in enumerate(containers)
    ]
    together = first.with_containers([*first.containers, *map(Container, copies)])
    refusal = (await try_admission(tools.cluster, together, leaving)).refused
    return refusal if exceeds_quota(refusal) else ""


async def try_scheduler(tools: Toolbox, seen: Succession, admitted: Pod) -> StatusCondition:
    """Ask the scheduler with a trial Pod, and return its `PodScheduled` condition; empty if no trial is possible.

    The Pod has the next pod's tolerations and selectors, and requests only what that pod needs beyond the present pod.
    """
    if not (seen.current and seen.node) or admitted.node_name:
        return StatusCondition()
    manifest = _trial(tools, seen, admitted, seen.current)
    added = {name: f"{amount:f}" for name, amount in growth(admitted, seen.current).items()}
    etcd = manifest.container_spec(seen.target.container)
    resources = etcd.resources.json | {"requests": etcd.resources.requests | added}
    manifest = manifest.with_container(etcd.with_fields({"resources": resources}))
    spec = manifest.spec | admitted.spec_fields("nodeSelector", "schedulerName")
    del spec["nodeName"]
    terms = admitted.affinity.node_terms
    if seen.shares_claims:  # the claims decide the node, although no container mounts them
        claims = [volume for volume in admitted.volumes if volume.claim_name]
        spec["volumes"] = [volume.json for volume in (*manifest.volumes, *claims)]
    else:
        on_node = {"key": "metadata.name", "operator": "In", "values": [seen.node]}
        terms = [
            term.with_fields({"matchFields": [*(field.json for field in term.fields), on_node]})
            for term in terms or [NodeSelectorTerm()]
        ]
    if terms:
        needed = {"nodeSelectorTerms": [term.json for term in terms]}
        spec["affinity"] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": needed}}
    manifest = manifest.with_fields({"spec": spec})
    try:
        return _verdict_of_scheduler(
            await _run(tools, seen, manifest, lambda pod: bool(_verdict_of_scheduler(pod)))
        )
    except NotYet as error:
        return StatusCondition({"status": "False", "message": f"no scheduler has handled the Pod: {error}"})
    except Forbidden, Invalid:
        return StatusCondition()


async def try_containers(tools: Toolbox, seen: Succession, *, is_required: bool = False) -> list[str] | None:
    """Start the pod's containers on the member's node; return the reasons if that fails.

    Returns None if the trial Pod is not admitted. A required trial waits for a quota instead, and then fails.
    """
    if not (seen.current and seen.node):
        return []
    manifest = _trial(tools, seen, seen.own, seen.current)
    try:
        trial = await _run(tools, seen, manifest, trial_pod.has_result, waits_for_quota=is_required)
    except NotYet as error:
        return [f"a trial Pod with the template's containers has not started: {error}"]
    except (Forbidden, Invalid) as error:
        return [f"its images cannot be tried without a trial Pod: {error.message}"] if is_required else None
    return [*trial_pod.failures(trial), *_moved_tag(seen, seen.current, trial)]


def _moved_tag(seen: Succession, current: Pod, trial: Pod) -> list[str]:
    """Report a tag such as `latest` that now names another image, because no rollback could restore the old image."""
    name = seen.target.container
    image = trial.container_spec(name).image
    if image != current.container_spec(name).image or "@" in image or exact_release(image):
        return []
    running, tried = (pod.container(name).image_id for pod in (current, trial))
    differs = running and tried and running.rpartition(":")[2] != tried.rpartition(":")[2]
    if differs and current.container(name).is_running:
        return [f"{image} is another image by now; etcd runs in {running}"]
    return []


def _trial(tools: Toolbox, seen: Succession, pod: Pod, current: Pod) -> Pod:
    target = seen.target
    owner = owner_reference(POD, seen.replica, current.uid)
    manifest = trial_pod.image_trial(pod, target, tools.settings, node=seen.node, owner=owner)
    if target.restarts_old_pods:  # several members are tried at once
        name = f"{tools.settings.utility_name_prefix}-{ordinal_of(seen.replica)}-template-trial"
        manifest = manifest.with_metadata({"name": name})
        etcd = manifest.container_spec(target.container)
        if etcd.image == current.container_spec(target.container).image:
            # The image need not have `etcdctl` on its path.
            manifest = manifest.with_container(etcd.with_fields({"command": [trial_pod.NO_PROGRAM]}))
    return trial_pod.without_requests(manifest)


async def _run(
    tools: Toolbox,
    seen: Succession,
    manifest: Pod,
    has_result: Condition[Pod],
    *,
    waits_for_quota: bool = False,
) -> Pod:
    """Run the trial Pod. If a quota or a LimitRange refuses it, retry with the resources of our other Pods."""
    smallest = manifest.with_containers(
        container.with_fields({"resources": seen.target.resources}) for container in manifest.containers
    )
    return await trial_pod.outcome_of(
        tools, manifest, smallest, condition=has_result, waits_for_quota=waits_for_quota
    )


def _verdict_of_scheduler(pod: Pod | None) -> StatusCondition:
    return (pod or Pod()).condition("PodScheduled")

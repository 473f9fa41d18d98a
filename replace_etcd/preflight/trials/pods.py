"""The trials of etcd's pods: waits, a dry run of the new pod, and a trial Pod with the new pod's images.

Quotas, LimitRanges, Pod Security and webhooks all apply to a dry run, so no check has to read or imitate them.
"""

from contextlib import suppress
from functools import partial
from typing import Any

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.objects import Object, Pod
from replace_etcd.kubernetes.pods.new_pod import Admission, as_admitted, try_admission
from replace_etcd.kubernetes.pods.trial_pod import (
    failures,
    has_result,
    image_trial,
    outcome_of,
    without_requests,
)
from replace_etcd.models.errors import NotYet
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.reading import or_unread
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.facts import Manifest
from replace_etcd.preflight.pods.new_pod import pods_to_await
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.step import report_progress
from replace_etcd.steps.toolbox import Toolbox

CREATED_SECONDS = 10.0
"""How long to wait for a missing pod. It may just have been deleted, or its creation may just have been unblocked."""
READY_SECONDS = 15.0
"""How long to wait for a survivor whose readiness probe failed during the election that the member's failure caused."""


async def await_missing_pods(tools: Toolbox, manifest: Manifest) -> dict[str, Pod]:
    """Wait for the pods that the StatefulSet has yet to create; return those that it has created."""

    async def created(name: str) -> Pod | None:
        report_progress(f"waiting until the StatefulSet has created pod {name}")
        with suppress(NotYet):
            return await tools.cluster.wait_for(POD, name, manifest.namespace, bool, seconds=CREATED_SECONDS)
        return None

    missing = [each.name for each in manifest.objects.members if each.pod is None]
    pods = await gather(*map(created, missing))
    return {name: pod for name, pod in zip(missing, pods, strict=True) if pod}


async def try_creation(tools: Toolbox, manifest: Manifest, replica: str, *, has_own_alarm: bool) -> list[str]:
    """Wait for the pods that keep the StatefulSet from creating the new pod; return those that stay not Ready."""
    unready = pods_to_await(manifest, replica)
    if has_own_alarm or manifest.stateful_set.is_terminating:
        return unready

    def is_ready(pod: Pod | None) -> bool:
        return pod is not None and pod.is_ready

    wait = partial(tools.cluster.wait_for, POD, seconds=READY_SECONDS)
    ends = await gather(*(or_unread(pod, wait(pod, manifest.namespace, is_ready), NotYet) for pod in unready))
    return [end.what for end in ends if isinstance(end, Unread)]


async def try_new_pod(tools: Toolbox, planned: Pod, old_pod: Pod) -> tuple[Pod, Admission]:
    """Return the pod as admission changes it, and the answer to a dry run under its own name."""
    return await gather(as_admitted(tools.cluster, planned), try_admission(tools.cluster, planned, [old_pod]))


async def try_raised_pod(tools: Toolbox, raised: Pod, old_pod: Pod) -> Admission:
    """Ask whether the namespace admits a pod with the memory limit that the plan would advise."""
    return await try_admission(tools.cluster, raised, [old_pod])


async def try_limits_of_learner(tools: Toolbox, planned: Pod, admitted: Pod) -> Pod:
    """Return the learner Pod's likely limits: a dry run without an owner, because an autoscaler skips such a pod."""
    if [each.resources for each in admitted.containers] == [each.resources for each in planned.containers]:
        return admitted
    return await as_admitted(tools.cluster, planned.with_metadata({"ownerReferences": []}))


async def try_images(
    tools: Toolbox, planned: Pod, fields: dict[str, Any], node: str, owner: Object
) -> list[str]:
    """Start the new pod's containers in a trial Pod on the node; return the reasons if that fails.

    `fields` are those of the target that describe our Pods. Any leftover trial Pod is deleted first.
    """
    target = ReplacementTarget.model_construct(user_cluster=planned.namespace, **fields)
    manifest = image_trial(planned, target, tools.settings, node=node, owner=owner)
    try:  # a LimitRange or a policy may demand the template's own requests
        return [
            *failures(await outcome_of(tools, without_requests(manifest), manifest, condition=has_result))
        ]
    except NotYet as error:
        return [str(error)]

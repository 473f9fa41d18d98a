"""Finds the preStop hooks that may remove a member. Used by the plans, and by the guard before a pod is stopped."""

from collections.abc import Collection

from replace_etcd.diagnosis.evidence.hooks import why_hook_may_remove
from replace_etcd.kubernetes.cluster import AdminCluster
from replace_etcd.kubernetes.objects import Container, Pod
from replace_etcd.kubernetes.shapes.admission import as_stated
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.files import Text, read_hook
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.facts import Resumption
from replace_etcd.preflight.stateful_set.image_scripts import HOOK
from replace_etcd.steps.toolbox import Toolbox


async def hooks_of(
    cluster: AdminCluster, observed: Observation, stated: Pod, readers: Collection[str]
) -> list[tuple[Container, Text]]:
    """Return each container with a preStop hook, and what that hook runs. Scripts are read in one of the `readers`.

    `stated` is the result of `as_stated`: the pod with its template's containers, without injected sidecars.
    """
    hooked = [container for container in stated.all_containers if container.pre_stop]
    return [(container, await read_hook(cluster, observed, container, readers)) for container in hooked]


async def try_admitted_hook(
    tools: Toolbox,
    observed: Observation,
    admitted: Pod,
    survivors: Collection[str],
    resumption: Resumption,
) -> list[Check]:
    """Refuse if admission gives the new pod's etcd a preStop hook that may remove the member.

    The runbook restarts that pod. It can suspend a hook of the template, but not a hook that admission adds.
    """
    template, name = observed.stateful_set.template, observed.container.name
    if template.container_spec(name).pre_stop:  # `check_image_scripts` handles the template's hooks
        return []
    stated = as_stated(admitted, template, name)
    etcd = stated.container_spec(name)
    # `hooks_of` reads every container, so drop all but etcd's.
    only_etcd = stated.with_containers([etcd]).with_spec({"initContainers": []})
    remedy = Remedy.of("exempt etcd's pods from the policy that adds the hook").then_start_again()
    evidence = f"the runbook restarts the new pod, and admission gives container {name} a preStop hook that"
    return [
        resumption.refuse_unless_removed(HOOK, f"{evidence} {effect}", remedy)
        for hook in await hooks_of(tools.cluster, observed, only_etcd, survivors)
        if (effect := why_hook_may_remove(*hook))
    ]

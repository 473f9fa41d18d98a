"""Finds the preStop hooks that may remove a member when its pod stops, for the plans and for the guard of a stop."""

from collections.abc import Collection

from replace_etcd.diagnosis.evidence.hooks import why_hook_may_remove
from replace_etcd.kubernetes.cluster import AdminCluster
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.shapes.admission import as_stated
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.files import read_hook
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.facts import Resumption
from replace_etcd.preflight.stateful_set.image_scripts import HOOK
from replace_etcd.steps.toolbox import Toolbox


async def removing_hooks(
    cluster: AdminCluster, observed: Observation, stated: Pod, readers: Collection[str]
) -> list[str]:
    """Return what each hook of a pod `as_stated` does that may remove the member. `readers` have its scripts."""
    effects = [
        why_hook_may_remove(container, await read_hook(cluster, observed, container, readers))
        for container in stated.all_containers
        if container.pre_stop
    ]
    return [*filter(None, effects)]


async def try_admitted_hook(
    tools: Toolbox,
    observed: Observation,
    admitted: Pod,
    survivors: Collection[str],
    resumption: Resumption,
) -> list[Check]:
    """Refuse to restart a new pod whose etcd has a hook from admission, which no edit of the template takes out."""
    template, name = observed.stateful_set.template, observed.container.name
    if template.container_spec(name).pre_stop:
        return []
    stated = as_stated(admitted, template, name)
    etcd = stated.container_spec(name)
    only_etcd = stated.with_containers([etcd]).with_spec({"initContainers": []})
    remedy = Remedy.of("exempt etcd's pods from the policy that adds the hook").then_start_again()
    evidence = f"the runbook restarts the new pod, and admission gives container {name} a preStop hook that"
    return [
        resumption.refuse_unless_removed(HOOK, f"{evidence} {effect}", remedy)
        for effect in await removing_hooks(tools.cluster, observed, only_etcd, survivors)
    ]

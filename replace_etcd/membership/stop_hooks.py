"""Reads what the preStop hooks of a member's pod would do, for a recovery's plan and for the guard before a stop."""

from dataclasses import replace

from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.membership.stop_rules import ScriptEffects
from replace_etcd.models.recovery import Target
from replace_etcd.observation.observe import read_objects
from replace_etcd.observation.whole_etcd import revisions_of
from replace_etcd.preflight.trials.hooks import removing_hooks
from replace_etcd.recovery.password.logins import OwnLogins
from replace_etcd.steps.toolbox import Toolbox


async def read_hooks(tools: Toolbox, target: Target, stateful_set: StatefulSet, pod: Pod) -> ScriptEffects:
    """Return the hooks that may remove the pod's member, and whether etcd would let them log in."""
    if not any(container.pre_stop for container in pod.all_containers):
        return ScriptEffects()
    revisions = await revisions_of(tools.cluster, stateful_set, [pod])
    observed = replace(await read_objects(tools, stateful_set, [pod]), revisions=revisions)
    hooks = await removing_hooks(tools.cluster, observed, observed.as_stated(pod), [pod.name])
    login = None
    if hooks and target.may_have_wrong_password:
        login = (await OwnLogins(tools, target).try_own([pod.name]))[pod.name]
    return ScriptEffects(removing_hooks=hooks, login=login)

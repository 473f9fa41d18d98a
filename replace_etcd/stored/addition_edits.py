"""Undoes the edits with which release 0.3 added members, when a later release finishes or rolls back such a run.

That release set the update strategy to OnDelete, and wrapped etcd's command in the pod template, so that a departed
replica's own pod started as a learner. The plan of that run (`target.addition`) has the original strategy, command and
revision.
"""

from replace_etcd.kubernetes.cluster import POD, STATEFUL_SET, Patch
from replace_etcd.kubernetes.edits.patches import added, guarded_patch, tested
from replace_etcd.kubernetes.edits.stateful_set import on_delete_stays, pods_of, would_restart
from replace_etcd.kubernetes.kubectl_commands import set_strategy
from replace_etcd.kubernetes.objects import Pod, PodTemplate, StatefulSet, UpdateStrategy
from replace_etcd.kubernetes.record.fence import Attempt
from replace_etcd.kubernetes.waits import until_observed
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.members.plan import addition_of
from replace_etcd.runs.toolbox import Toolbox

OBSERVED_SECONDS = 60.0


async def undo_edits_of_addition(tools: Toolbox, attempt: Attempt, target: RecoveryTarget) -> list[Failure]:
    """Restore etcd's command and the update strategy, which a run of release 0.3 edited to add members.

    If the original strategy would restart pods, OnDelete stays, and the returned failure says how to go on.
    """
    addition = addition_of(target)
    place = (STATEFUL_SET, target.stateful_set, target.user_cluster)

    def is_edited(pod: PodTemplate) -> bool:
        command = pod.container_spec(target.container).command
        return "replace-etcd-learner" in " ".join(command)

    def with_command(stateful_set: StatefulSet | None) -> Patch:
        if stateful_set is None or not is_edited(template := stateful_set.template):
            return []
        path = f"/spec/template/spec/containers/{template.container_index(target.container)}/command"
        return [added(path, addition.command) if addition.command else {"op": "remove", "path": path}]

    def with_revision(pod: Pod | None) -> Patch:
        # With the label of the original revision, the StatefulSet does not restart a pod that has the edited command.
        is_due = pod is not None and is_edited(pod) and pod.revision != addition.revision
        return [added("/metadata/labels/controller-revision-hash", addition.revision)] if is_due else []

    stateful_set = await read_stateful_set(tools, target)
    strategy = addition.update_strategy
    if stateful_set.update_strategy.json != ON_DELETE:
        return []
    stateful_set = (
        await guarded_patch(tools, attempt, *place, change=with_command, found=stateful_set) or stateful_set
    )
    stateful_set = await until_observed(tools, stateful_set, OBSERVED_SECONDS) or stateful_set
    outdated = []
    for pod in await pods_of(tools, stateful_set):
        name = pod.name
        patched = await guarded_patch(
            tools, attempt, POD, name, target.user_cluster, change=with_revision, found=pod
        )
        if (
            patched
            and not patched.is_terminating
            and would_restart(patched, stateful_set, UpdateStrategy(strategy))
        ):
            outdated.append(name)
    if outdated:
        remedy = Remedy.of(
            "continue the rollout only after every member is healthy",
            set_strategy(target.user_cluster, target.stateful_set, strategy),
        )
        return [Failure(cause=on_delete_stays(outdated), remedies=[remedy])]
    if strategy != ON_DELETE:
        patch = [tested("/spec/updateStrategy", ON_DELETE), added("/spec/updateStrategy", strategy)]
        await guarded_patch(tools, attempt, *place, change=lambda _: patch)
    return []

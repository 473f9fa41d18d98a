"""Edits etcd's StatefulSet for a replacement, and restores its update strategy unless that restarts a member."""

from collections.abc import Callable

from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import POD, STATEFUL_SET, Patch
from replace_etcd.kubernetes.edits.patches import ChangePermit, guarded_patch, replaced, tested
from replace_etcd.kubernetes.edits.stateful_set import (
    flag_in_pod,
    has_other_revision,
    must_match_target,
    noting_strategy,
    pods_of,
    read_stateful_set,
    stateful_set_name,
    strategy_restoring_patch,
    would_restart,
)
from replace_etcd.kubernetes.objects import Pod, StatefulSet, UpdateStrategy
from replace_etcd.kubernetes.waits import until_observed
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.toolbox import Toolbox

OBSERVED_SECONDS = 30.0
REVISION = "/metadata/labels/controller-revision-hash"


class StatefulSetTemplate:
    """The pod template and the update strategy of an etcd StatefulSet."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    async def restore_strategy(self, permit: ChangePermit, target: ReplacementTarget) -> list[str]:
        """Restore the original update strategy, and return an empty list; or return the pods that prevent that.

        The StatefulSet controller restarts outdated pods without regard to etcd's health. So if a serving member's pod
        is outdated, `OnDelete` stays, and an annotation notes the original strategy. That can be a survivor that was
        re-created or whose template somebody has changed, or the failed member if it serves again with the edited flag.
        """
        stateful_set = await read_stateful_set(self._tools, target)
        if not strategy_restoring_patch(stateful_set, target):
            return []
        strategy = UpdateStrategy(target.update_strategy)
        serving = [
            pod.name
            for pod in await pods_of(self._tools, stateful_set)
            if would_restart(pod, stateful_set, strategy) and await self._may_serve(target, pod)
        ]
        patch_for = noting_strategy if serving else strategy_restoring_patch
        await self.edit(permit, target, lambda found: patch_for(found, target), found=stateful_set)
        return serving

    async def adopt(self, permit: ChangePermit, pod: Pod, stateful_set: StatefulSet) -> None:
        """Label the pod with the template's revision, unless it has that label, so that no rollout restarts it."""

        def decide(found: Pod | None) -> Patch:
            if found is None or not has_other_revision(found, stateful_set):
                return []
            return [tested("/metadata/uid", pod.uid), replaced(REVISION, stateful_set.update_revision)]

        await guarded_patch(self._tools, permit, POD, pod.name, pod.namespace, change=decide)

    async def _may_serve(self, target: ReplacementTarget, pod: Pod) -> bool:
        """Whether a restart of this pod has to be avoided."""
        if pod.name != target.replica:
            return True
        # The failed member counts only if its pod is outdated by our own edit of the flag.
        has_edited_flag = flag_in_pod(pod, target) == target.flag.existing != target.flag.original
        return has_edited_flag and not pod.is_terminating and await self._survivors.may_serve(target, pod)

    async def edit(
        self,
        permit: ChangePermit,
        target: ReplacementTarget,
        change: Callable[[StatefulSet], Patch],
        *,
        found: StatefulSet | None = None,
        waits: bool = True,
    ) -> StatefulSet:
        """Patch the target's StatefulSet, and with `waits` wait until its controller has observed the change."""

        def decide(found: StatefulSet | None) -> Patch:
            return change(must_match_target(found, target))

        name = stateful_set_name(target)
        edited = await guarded_patch(
            self._tools, permit, STATEFUL_SET, name, target.user_cluster, change=decide, found=found
        )
        edited = must_match_target(edited, target)
        if waits:
            await self.wait_until_observed(edited, target)
        return edited

    async def wait_until_observed(self, changed: StatefulSet, target: ReplacementTarget) -> StatefulSet:
        """Return the target's StatefulSet once its controller has observed the generation of `changed`."""
        return must_match_target(await until_observed(self._tools, changed, OBSERVED_SECONDS), target)

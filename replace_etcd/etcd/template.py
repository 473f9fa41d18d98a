"""Edits the StatefulSet, and gives its update strategy back where that restarts no member that serves."""

from collections.abc import Callable

from replace_etcd.cluster import STATEFUL_SET, Object, Patch
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.edits.patches import ChangePermit, guarded_patch
from replace_etcd.kubernetes.edits.stateful_set import (
    flag_in_pod,
    must_be_pinned,
    pods_of,
    read_stateful_set,
    stateful_set_name,
    strategy_back,
    would_restart,
)
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.toolbox import Toolbox

OBSERVED_SECONDS = 30.0


class StatefulSetTemplate:
    """The template of one user cluster's etcd pods, and who rolls it out."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    async def restore_strategy(self, permit: ChangePermit, target: ReplacementTarget) -> list[str]:
        """The strategy as it was, unless a rollout would restart a member that serves; returns the pods of those.

        The controller asks no etcd before it restarts a pod: survivors that were re-created meanwhile, or whose
        template somebody has changed, and the failed one where it serves again with our flag.
        """
        stateful_set = await read_stateful_set(self._tools, target)
        if not strategy_back(stateful_set, target):
            return []
        serving = [
            pod["metadata"]["name"]
            for pod in await pods_of(self._tools, stateful_set)
            if would_restart(pod, stateful_set, target.update_strategy) and await self._may_serve(target, pod)
        ]
        if not serving:
            await self.edit(permit, target, lambda found: strategy_back(found, target), found=stateful_set)
        return serving

    async def _may_serve(self, target: ReplacementTarget, pod: Object) -> bool:
        if pod["metadata"]["name"] != target.replica:
            return True
        is_ours = flag_in_pod(pod, target) == target.flag.existing != target.flag.original
        stays = "deletionTimestamp" not in pod["metadata"]
        return is_ours and stays and await self._survivors.may_serve(target, pod)

    async def edit(
        self,
        permit: ChangePermit,
        target: ReplacementTarget,
        change: Callable[[Object], Patch],
        *,
        found: Object | None = None,
        waits: bool = True,
    ) -> Object:
        """Patch the StatefulSet of the plan, and wait until its controller has seen it, unless a later step does."""

        def decide(found: Object | None) -> Patch:
            return change(must_be_pinned(found, target))

        name = stateful_set_name(target)
        edited = await guarded_patch(
            self._tools, permit, STATEFUL_SET, name, target.user_cluster, change=decide, found=found
        )
        edited = must_be_pinned(edited, target)
        if waits:
            await self.wait_until_observed(edited, target)
        return edited

    async def wait_until_observed(self, changed: Object, target: ReplacementTarget) -> Object:
        """Return the StatefulSet once its controller has seen what was read; that takes no request if it has.

        Only then its status names the revision of the pods.
        """
        generation = changed["metadata"]["generation"]
        observed = await self._tools.cluster.wait_for(
            STATEFUL_SET,
            changed["metadata"]["name"],
            changed["metadata"]["namespace"],
            lambda found: found is not None and found["status"].get("observedGeneration", 0) >= generation,
            seconds=OBSERVED_SECONDS,
            after=changed,
        )
        return must_be_pinned(observed, target)

"""Steps 3 and 10 of the runbook: the flag `--initial-cluster-state`, and the update strategy that it needs.

Any edit of the pod template starts a rollout, which respects neither budgets nor etcd. So the flag and
`updateStrategy: OnDelete` change in one patch. The strategy is restored only when no pod differs from the template any
more, and the StatefulSet controller never restarts anything (docs/contract.md, Order, 3 and 8;
https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#update-strategies).
"""

from temporalio import activity

from replace_etcd.cluster import Object, Patch
from replace_etcd.errors import ClusterError, Forbidden, Invalid, PreconditionFailed, Unreachable
from replace_etcd.etcd.template import StatefulSetTemplate
from replace_etcd.kubernetes.flag_copy import keep_copy
from replace_etcd.kubernetes.headless_service import name_all_pods, name_ready_pods, way_to_restore
from replace_etcd.kubernetes.patches import replaced, tested, touch, untouch
from replace_etcd.kubernetes.stateful_set import (
    flag_back,
    flag_of,
    on_delete_stays,
    pods_of,
    read_stateful_set,
    strategy_meanwhile,
    way_to_roll_out,
    would_restart,
)
from replace_etcd.models.orders import Done, Left, Order
from replace_etcd.models.plan import Pins
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.step import FIRST, report_progress, step
from replace_etcd.toolbox import Toolbox

SERVICE_TRIES = 5


class StatefulSetActivities:
    """Steps that act on the StatefulSet."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._template = StatefulSetTemplate(tools)

    @step(attempt=90, total=400, undo=("restore_flag_and_strategy", "replace_pod_with_wrong_flag"))
    async def join_existing_on_delete(self, order: Order) -> Done:
        """Set the flag to `existing` and the strategy to `OnDelete` in one patch; done if both are set.

        Where the headless Service names only Ready pods, it names all of them until the strategy is restored. The flag
        or the strategy may be set already, by an unfinished replacement, or by a person after step 3 of the runbook.
        A ConfigMap with the flag is copied first, and the template then names the copy.
        Nothing is edited where the image adds the new member, and a controller would undo `OnDelete`.
        """
        pins, meanwhile = order.pins, strategy_meanwhile(order.pins)

        def decide(found: Object) -> Patch:
            flag, strategy = flag_of(found, pins), found["spec"]["updateStrategy"]
            if flag == pins.flag.existing and strategy == meanwhile:
                return []
            if flag not in (pins.flag.original, pins.flag.existing) or strategy not in (
                pins.update_strategy,
                meanwhile,
            ):
                raise PreconditionFailed(
                    f"somebody else edits the StatefulSet: the flag is {flag!r}, the updateStrategy {strategy}"
                )
            return [
                tested(pins.flag.path, flag),
                tested("/spec/updateStrategy", strategy),
                replaced(pins.flag.path, pins.flag.existing),
                replaced("/spec/updateStrategy", meanwhile),
            ]

        async with fenced(self._tools, order, defer=True) as attempt:
            await keep_copy(self._tools, attempt, pins)
            await self._template.edit(attempt, pins, decide)
            await self._widen_service(attempt, pins)
        if pins.is_reconciled:
            return Done(note="not edited, because its controller would undo that")
        edited = "" if pins.joins_by_itself else f"{pins.flag.original} -> {pins.flag.existing}, "
        return Done(note=f"{edited}OnDelete")

    @step(attempt=90, total=900, gives_back=True)
    async def restore_initial_cluster_state(self, order: Order) -> Done:
        """Restore the flag, and leave the strategy `OnDelete`, so that no pod restarts; done if it is restored.

        The next step, which restarts a pod for it, waits until the controller has seen it.
        """
        pins = order.pins

        def decide(found: Object) -> Patch:
            if flag_of(found, pins) == pins.flag.original:
                return []
            operations = [
                tested(pins.flag.path, pins.flag.existing),
                replaced(pins.flag.path, pins.flag.original),
            ]
            if found["spec"]["updateStrategy"] != strategy_meanwhile(pins):
                operations.append(replaced("/spec/updateStrategy", strategy_meanwhile(pins)))
            return operations

        async with fenced(self._tools, order, defer=True) as attempt:
            await self._template.edit(attempt, pins, decide, waits=False)
        return Done(note="it was not edited" if pins.joins_by_itself else pins.flag.original)

    @step(attempt=90, total=900, gives_back=True)
    async def restore_update_strategy(self, order: Order) -> Left:
        """Restore the strategy, once no pod differs from the template; done if it is restored."""
        pins = order.pins

        def decide(found: Object) -> Patch:
            if found["spec"]["updateStrategy"] == pins.update_strategy:
                return []
            if flag_of(found, pins) != pins.flag.original:
                raise PreconditionFailed(
                    f"somebody else edits the StatefulSet: the flag is {flag_of(found, pins)!r} again"
                )
            return [
                tested("/spec/updateStrategy", strategy_meanwhile(pins)),
                replaced("/spec/updateStrategy", pins.update_strategy),
            ]

        async with fenced(self._tools, order, defer=True) as attempt:
            stateful_set = await read_stateful_set(self._tools, pins)
            stateful_set = await self._template.wait_until_observed(stateful_set, pins)
            others = await self._restarted_by(pins.update_strategy, stateful_set)
            left = []
            if others and pins.update_strategy != strategy_meanwhile(pins):
                left = [f"{on_delete_stays(others)}; {way_to_roll_out(pins)}"]
            else:
                # No pod differs from the template, so that nothing depends on when the controller sees it.
                await self._template.edit(attempt, pins, decide, found=stateful_set, waits=False)
            left += await self._restore_service(attempt, pins)
        return Left(note="; ".join(left) or f"{pins.update_strategy}", left=left)

    @step(attempt=120, gives_back=True, priority=FIRST)
    async def restore_flag_and_strategy(self, order: Order) -> Left:
        """Restore the flag, then the strategy, unless a survivor would be restarted for it.

        The object is written even if it looks untouched: a late patch of ours tests the resourceVersion, and fails
        then.
        """
        pins = order.pins
        async with fenced(self._tools, order) as attempt:
            note = pins.flag.original
            try:
                left = await self._restore_template(attempt, pins)
            except PreconditionFailed:
                note, left = "nothing to do: the StatefulSet was deleted", []
            left += await self._restore_service(attempt, pins)
        return Left(note="; ".join(left) or note, left=left)

    async def _restore_template(self, attempt: Attempt, pins: Pins) -> list[str]:
        """Restore the flag, then the strategy; return what stays, and why."""
        await self._template.edit(attempt, pins, lambda found: flag_back(found, pins) or [touch(found)])
        found = await self._template.edit(attempt, pins, untouch)
        serving = await self._template.restore_strategy(attempt, pins)
        left = []
        if flag_of(found, pins) != pins.flag.original:
            left.append(f"somebody else has changed the flag, and it stays {flag_of(found, pins)}")
        if set(serving) - {pins.replica}:  # the next compensation reports the replica itself
            left += [on_delete_stays(serving), str(way_to_roll_out(pins))]
        return left

    async def _widen_service(self, attempt: Attempt, pins: Pins) -> None:
        """Let the Service name all pods; after the removal an error stops nothing, because the guard tries again."""
        try:
            await name_all_pods(self._tools, attempt, pins)
        except (ClusterError, Unreachable) as error:
            if not pins.is_removed:
                raise
            report_progress(f"Service {pins.service_to_widen} does not name the new member yet: {error}")

    async def _restore_service(self, attempt: Attempt, pins: Pins) -> list[str]:
        """Restore the Service, which comes last; one that cannot be changed is left, and stops nothing."""
        try:
            await name_ready_pods(self._tools, attempt, pins)
        except (ClusterError, Unreachable) as error:
            if not isinstance(error, Forbidden | Invalid) and activity.info().attempt < SERVICE_TRIES:
                raise
            return [
                f"Service {pins.service_to_widen} still names pods that are not Ready ({error}); {way_to_restore(pins)}"
            ]
        return []

    async def _restarted_by(self, strategy: Object, stateful_set: Object) -> list[str]:
        pods = await pods_of(self._tools, stateful_set)
        return [pod["metadata"]["name"] for pod in pods if would_restart(pod, stateful_set, strategy)]

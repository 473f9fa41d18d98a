"""The activities that run beside the steps of a replacement, so that a survivor that loses its pod gets a new pod.

By the runbook, a survivor may be on the node that the run cordons. One activity lifts the cordon for that survivor.

In place, our finalizer keeps the failed pod stopped. Under `OrderedReady`, the StatefulSet may then create no pod for a
survivor, so the other activity creates such pods. That activity returns only if somebody deletes the namespace or the
StatefulSet. The run then removes its finalizers, which would block the deletion.
"""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import NoReturn

from temporalio import workflow
from temporalio.exceptions import ActivityError

from workflows.engine.activities import start
from workflows.engine.errors import Halted, failure_of
from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.replacement.node import NodeActivities as Node
    from activities.replacement.whole_etcd import WholeEtcdActivities as WholeEtcd
    from replace_etcd.models.errors import ALWAYS_FINAL
    from replace_etcd.models.janitor import Search
    from replace_etcd.models.result import Outcome
    from replace_etcd.models.steps import WatchdogInput
    from replace_etcd.runs.situations import remedy_to_let_go


@asynccontextmanager
async def watchdogs(run: Run) -> AsyncIterator[None]:
    """Run the activities that the target needs during the block. If somebody deletes the etcd, end the run."""
    try:
        with _letting_survivors_start(run), _looking_after_etcd(run):
            yield
    except Halted as deletion:
        await _release_deleted_etcd(run, str(deletion))


@contextmanager
def _letting_survivors_start(run: Run) -> Iterator[None]:
    """If a survivor is on the node that the run cordons, lift the cordon whenever that survivor's pod waits."""
    target = run.steps.target
    summary = f"let survivors start on {target.node}"
    watchdog = (
        start(Node.let_survivors_start, WatchdogInput(target=target), summary) if target.shares_node else None
    )
    try:
        yield
    finally:
        if watchdog and not watchdog.done():
            watchdog.cancel()


@contextmanager
def _looking_after_etcd(run: Run) -> Iterator[None]:
    """Create held-back pods during the block. If the etcd is deleted, a step or a wait raises `Halted`."""
    target = run.steps.target
    if not target.procedure.keeps_pod_stopped:
        yield
        return
    summary = f"look after the survivors of {target.stateful_set}"
    watchdog = start(WholeEtcd.look_after_etcd, WatchdogInput(target=target), summary, final=ALWAYS_FINAL)
    is_needed = True

    def halt_if_deleted(_: object) -> None:
        has_failed = watchdog.cancelled() or watchdog.exception() is not None
        if not is_needed:
            return
        if has_failed:
            workflow.logger.error("the survivors' pods have no watchdog any more")
        elif why := watchdog.result().why:
            run.steps.halt(why)
        run.publish()

    watchdog.add_done_callback(halt_if_deleted)
    try:
        yield
    finally:
        is_needed = False
        watchdog.cancel()


async def _release_deleted_etcd(run: Run, why: str) -> NoReturn:
    """Remove our finalizers from the pods of an etcd that is being deleted, and end the run."""
    namespace = run.target.user_cluster
    search = Search(user_cluster=namespace)
    try:
        done = await start(WholeEtcd.let_go_of_deleted_etcd, search, why, final=ALWAYS_FINAL)
    except ActivityError as error:
        failure = failure_of(error.cause or error).prefixed("a stopped pod may keep the deletion from ending")
        run.report.fail(Outcome.LEFT_INCOMPLETE, why, failure.with_remedies(remedy_to_let_go(namespace)))
    run.report.fail(
        Outcome.ROLLED_BACK if run.steps.can_roll_back else Outcome.LEFT_INCOMPLETE, why, done.note
    )

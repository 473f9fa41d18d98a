"""What a replacement in place does beside its steps: it creates held-back pods, and releases a deleted etcd.

Our finalizer keeps the failed pod stopped. Under `OrderedReady`, the StatefulSet may then create no pod for a survivor
that loses its pod. So a background activity creates such pods. That activity returns only if somebody deletes the
namespace or the StatefulSet. The run then removes its finalizers, which would block the deletion.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

from temporalio import workflow
from temporalio.exceptions import ActivityError

from workflows.engine.activities import start
from workflows.engine.errors import failure_of
from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.whole_etcd import WholeEtcdActivities as WholeEtcd
    from replace_etcd.models.errors import ALWAYS_FINAL
    from replace_etcd.models.janitor import Search
    from replace_etcd.models.result import Outcome
    from replace_etcd.models.steps import WatchdogInput
    from replace_etcd.runs.situations import remedy_to_let_go


@contextmanager
def watchdog_of_etcd(run: Run) -> Iterator[None]:
    """Run the background activity during the block. If the etcd is deleted, a step or a wait raises `Halted`."""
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


async def release_deleted_etcd(run: Run, why: str) -> NoReturn:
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

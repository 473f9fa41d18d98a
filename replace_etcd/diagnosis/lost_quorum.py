"""Notices, while a new member has no vote yet, that survivors have failed for good, so that waiting cannot help."""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from replace_etcd.cluster import POD
from replace_etcd.diagnosis.waiting import PodWatch
from replace_etcd.errors import CannotStart
from replace_etcd.etcd.progress import TRANSIENT_ERRORS, Progress, Reached
from replace_etcd.etcd.quorum import quorum
from replace_etcd.models.failure import Failure
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.situations import remedy_to_diagnose
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox

LOOK_SECONDS = 10.0


async def must_keep_survivors(tools: Toolbox, target: ReplacementTarget) -> None:
    """Raise `CannotStart` if the survivors that may run again are no quorum."""
    found = await gather(*(_why_lost(tools, target, each.pod) for each in target.survivors))
    lost = [*filter(None, found)]
    if len(found) - len(lost) < quorum(len(found)):
        failure = Failure.of(*lost).prefixed("etcd has lost its quorum, and waiting does not help")
        raise CannotStart(failure.with_remedies(remedy_to_diagnose(target.user_cluster)))


async def _why_lost(tools: Toolbox, target: ReplacementTarget, name: str) -> Failure | None:
    """The member's own remedy is left out, because that remedy may need a quorum."""
    watch = PodWatch(tools, target)
    with suppress(*TRANSIENT_ERRORS):  # the step reports its own error, and looks again
        pod = await tools.cluster.get(POD, name, target.user_cluster)
        if pod and not pod.container(target.container).is_running:
            failure = await watch.failure(name, at_once=True)
            if failure and watch.waiting_cannot_help:
                return failure.model_copy(update={"remedies": []})
    return None


@asynccontextmanager
async def unless_quorum_is_lost(tools: Toolbox, target: ReplacementTarget) -> AsyncIterator[None]:
    """Let an error of the block be retried only while the survivors may have a quorum again."""
    try:
        yield
    except TRANSIENT_ERRORS:
        await must_keep_survivors(tools, target)
        raise


def while_quorum_may_return(reached: Reached, tools: Toolbox, target: ReplacementTarget) -> Reached:
    """Wrap the polled condition of a learner's promotion, so that it looks at the survivors now and then."""
    due = time.monotonic() + LOOK_SECONDS

    async def watched(progress: Progress) -> bool:
        nonlocal due
        if not target.join_as_learner or time.monotonic() < due:
            return await reached(progress)
        due = time.monotonic() + LOOK_SECONDS
        async with unless_quorum_is_lost(tools, target):
            return await reached(progress)

    return watched

"""Watches the whole etcd during a replacement in place, because the pod that is kept stopped can do harm in two ways.

- That pod is never Ready, so with `OrderedReady` the StatefulSet re-creates no later pod. A survivor that lost its pod
  would cost the quorum. So the watchdog `look_after_etcd` runs beside the steps, and creates such a pod.
- Our finalizer would block the deletion of the StatefulSet or its namespace. So the watchdog returns if it sees such a
  deletion, and `let_go_of_deleted_etcd` removes the finalizer.

A survivor's pod is created from the StatefulSet revision that the pod last ran, so that a changed template reaches no
member while another member is down.
"""

import asyncio
from datetime import timedelta
from functools import partial

from temporalio import activity
from temporalio.exceptions import ApplicationError, ApplicationErrorCategory

from activities import Activities
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.deletion import why_deleted
from replace_etcd.kubernetes.edits.stopped_pod import has_finalizer
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.record.letting_go import find_deleted, let_go
from replace_etcd.kubernetes.record.unfinished_replacement import bring_back_survivors, readable_record
from replace_etcd.models.errors import ClusterError, NotYet, Unreachable
from replace_etcd.models.janitor import Search
from replace_etcd.models.steps import Deletion, WatchdogInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.step import FIRST, MONTH, report_progress, step
from replace_etcd.runtime.gather import first_of

TURN_SECONDS = 300.0
"""After this long the watchdog frees its activity slot for a moment, because a step of the same run may need it."""
PAUSE_SECONDS = 0.5
NEXT_TURN = timedelta(milliseconds=100)


class WholeEtcdActivities(Activities):
    """The watchdog that runs beside the steps in place, and the step that follows if that watchdog ends."""

    @step(
        "look after the survivors of {target.stateful_set}",
        start_to_close_timeout=timedelta(hours=1),
        schedule_to_close_timeout=12 * MONTH,
        waits=True,
    )
    async def look_after_etcd(self, input: WatchdogInput) -> Deletion:
        """Create each survivor's pod that the StatefulSet holds back. Returns only if the etcd is being deleted.

        After `TURN_SECONDS` the attempt fails and is retried, which adds no event to the history.
        """
        turn = asyncio.sleep(TURN_SECONDS)
        if why := await first_of(
            self._until_deleted(input.target), turn, activity.wait_for_worker_shutdown()
        ):
            return Deletion(why=why)
        raise ApplicationError(
            "the watchdog continues in its next attempt",
            type=NotYet.__name__,
            category=ApplicationErrorCategory.BENIGN,
            next_retry_delay=NEXT_TURN,
        )

    @step(
        "let go of the etcd in {user_cluster}",
        start_to_close_timeout=timedelta(minutes=1),
        schedule_to_close_timeout=timedelta(minutes=5),
        priority=FIRST,
    )
    async def let_go_of_deleted_etcd(self, search: Search) -> Deletion:
        """Release the stopped pods of an etcd that is being deleted. Idempotent; any other etcd is left alone."""
        namespace = search.user_cluster or ""
        found = await find_deleted(self._tools, namespace)
        for deleted in found:
            await let_go(self._tools, namespace, deleted)
        stopped = ", ".join(pod for deleted in found for pod in deleted.stopped)
        note = f"released {stopped}, so the deletion can end" if stopped else "no pod is kept stopped"
        return Deletion(why=found[0].why if found else "", note=note)

    async def _until_deleted(self, target: ReplacementTarget) -> str:
        """Bring back lost pods until the etcd is deleted, and return why. Any deletion shows first in the pods."""
        namespace = target.user_cluster
        watch = partial(self._tools.cluster.wait_for, POD, seconds=3600)
        revisions: dict[str, str] = {}
        is_lost = partial(_is_lost, revisions=revisions)
        while True:
            try:
                await first_of(*(watch(pod, namespace, is_lost) for pod in target.member_pods))
                record = await readable_record(self._tools, namespace)
                # Once a member is replaced, the record names it among the survivors of the next member.
                target = (record and record.target) or target
                if why := await why_deleted(
                    self._tools, namespace, target.stateful_set, target.stateful_set_uid
                ):
                    return why
                # A person who has taken the run over decides about the pods.
                if not (record and record.taken_by_hand):
                    await self._bring_back(target, revisions)
            except (ClusterError, Unreachable) as error:
                report_progress(error.failure.prefixed("the survivors' pods cannot be watched"))
            await asyncio.sleep(PAUSE_SECONDS)

    async def _bring_back(self, target: ReplacementTarget, revisions: dict[str, str]) -> None:
        creation = await bring_back_survivors(self._tools, target, revisions)
        if creation.created:
            activity.logger.info(str(creation))
        if creation.created or creation.failures:
            report_progress(str(creation))


def _is_lost(pod: Pod | None, revisions: dict[str, str]) -> bool:
    """Whether a member's pod is gone or terminating, unless our finalizer keeps it. Otherwise note its revision.

    The revision of a pod that crashes is forgotten: whoever deletes such a pod wants it to get a corrected template.
    """
    if has_finalizer(pod):
        return False
    if pod is None or pod.has_ended or pod.is_terminating:
        return True
    crashes = any(status.restarts and not status.is_running for status in pod.container_statuses)
    revisions[pod.name] = "" if crashes else pod.revision or ""
    return False

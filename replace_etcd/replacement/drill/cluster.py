"""The client through which a drill reaches the cluster: every change is a dry run, except for the drill's own Pods."""

import asyncio
import time
from contextlib import suppress
from typing import Any, NoReturn, cast

from replace_etcd.diagnosis.observation.reading import if_permitted
from replace_etcd.kubernetes.cluster import CONFIG_MAP, JOB, POD, AdminCluster, Eviction, Kind, Patch
from replace_etcd.kubernetes.drill_pod import JOB_NAME, LEASE_SECONDS, drill_pod, job_for, owned_by
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.objects import Object, Pod, Resource
from replace_etcd.models import kinds
from replace_etcd.models.errors import Conflict, Forbidden, Invalid, NotTried, NotYet, PreconditionFailed
from replace_etcd.models.remedy import Remedy
from replace_etcd.runs.step import report_progress
from replace_etcd.runs.toolbox import Toolbox

RENEWAL_SECONDS = 3.0
POLL_SECONDS = 1.0
ALLOW_JOB = Remedy.of(
    f"allow Job {JOB_NAME}",
    why="a replacement needs no Job, but a drill creates no Pod that could stay behind",
).otherwise("if you use Helm, set drill=true")


class Interrupted(Exception):
    """A real run has begun, so the drill gives way. No trial takes this for an obstacle."""


class DrillCluster:
    """Wraps the worker's client. Reads and commands pass through; `selectors` are those of the namespace's Services."""

    def __init__(self, tools: Toolbox, namespace: str, selectors: list[dict[str, str]]) -> None:
        self.selectors = selectors
        self._cluster = tools.cluster
        self._record = tools.settings.record
        self._namespace = namespace
        self._pods: set[str] = set()
        self._job: Resource | None = None
        self._job_created = 0.0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    @property
    def client(self) -> AdminCluster:
        """This object, for a `Toolbox`."""
        return cast(AdminCluster, self)

    @property
    def has_had_pod(self) -> bool:
        """Whether a quota may still count a Pod of this drill. Any other room that appears is a member's."""
        return bool(self._pods)

    async def create[R: Resource](
        self,
        kind: Kind[R],
        manifest: Object | Resource,
        namespace: str | None = None,
        *,
        dry_run: bool = False,
    ) -> Resource:
        """Create a Pod in its harmless form, under another name. Any other object is only tried."""
        if dry_run or kind != POD:
            return await self._cluster.create(kind, manifest, namespace, dry_run=True)
        await self.renew()
        pod = drill_pod(Pod(manifest), self.selectors)
        try:
            await self._cluster.create(POD, pod, namespace, dry_run=True)
        except (Forbidden, Invalid) as error:  # the preflight has tried the Pods of a replacement as they are
            raise NotTried(error.status, error.reason, error.message) from error
        created = await self._cluster.create(POD, owned_by(pod, await self._owner(pod)), namespace)
        self._pods.add(created.uid)
        return created

    async def replace[R: Resource](self, kind: Kind[R], manifest: Object | Resource) -> R:
        """Only try the change."""
        return await self._cluster.replace(kind, manifest, dry_run=True)

    async def patch[R: Resource](
        self, kind: Kind[R], name: str, namespace: str | None, operations: Patch
    ) -> R:
        """Only try the change."""
        return await self._cluster.patch(kind, name, namespace, operations, dry_run=True)

    async def delete(
        self, kind: Kind[Resource], name: str, namespace: str | None, *, uid: str, **options: Any
    ) -> None:
        """Delete a Pod of this drill. For any other object, only try the deletion."""
        await self._cluster.delete(kind, name, namespace, uid=uid, **options, dry_run=uid not in self._pods)

    async def evict(self, namespace: str, pod: str, **options: Any) -> Eviction:
        """Only try the eviction."""
        options["dry_run"] = True
        return await self._cluster.evict(namespace, pod, **options)

    async def _owner(self, pod: Pod) -> Resource:
        if self._job is None:
            self._job_created = time.monotonic()
            try:
                self._job = await self._cluster.create(JOB, job_for(pod), self._namespace)
            except (Forbidden, Invalid) as error:
                cause = "the Job that owns the drill's Pods is refused"
                raise PreconditionFailed(cause, said=error.message, remedies=[ALLOW_JOB]) from error
        return self._job

    async def wait_for_turn(self) -> None:
        """Wait while another drill runs in the namespace, or the Job of a killed drill has not expired yet."""
        deadline = time.monotonic() + 2 * LEASE_SECONDS
        while await if_permitted(self._cluster.get(JOB, JOB_NAME, self._namespace)):
            waiting = f"waiting for the end of another drill, which has Job {JOB_NAME}"
            if time.monotonic() > deadline:
                raise NotYet(waiting)
            report_progress(waiting)
            await asyncio.sleep(POLL_SECONDS)

    async def keep_turn(self) -> NoReturn:
        """Renew the lease until the drill has to give way."""
        while True:
            await asyncio.sleep(RENEWAL_SECONDS)
            await self.renew()

    async def renew(self) -> None:
        """Extend the Job's deadline. Raise `Interrupted` if a run has a record, or if the Job is deleted."""
        for kind in kinds.OF_ONE_ETCD:
            record = self._cluster.get(CONFIG_MAP, self._record + kind.record_suffix, self._namespace)
            if await if_permitted(record):
                raise Interrupted(f"a {kind.noun} is unfinished in {self._namespace}")
        if (job := self._job) is None:
            return
        found = await self._cluster.get(JOB, JOB_NAME, self._namespace)
        if found is None or found.uid != job.uid or found.is_terminating:
            raise Interrupted(f"its Job {JOB_NAME} is deleted, as it is when a replacement begins")
        seconds = round(time.monotonic() - self._job_created) + LEASE_SECONDS
        extension = [tested("/metadata/uid", job.uid), replaced("/spec/activeDeadlineSeconds", seconds)]
        await self._cluster.patch(JOB, JOB_NAME, self._namespace, extension)

    async def end_turn(self) -> None:
        """Delete the Job, and with it any Pod that a trial could not delete."""
        if self._job:
            with suppress(Conflict):  # the name belongs to the next drill by now
                await self._cluster.delete(JOB, JOB_NAME, self._namespace, uid=self._job.uid)

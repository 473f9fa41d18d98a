"""The admin cluster as the activities see it: a Protocol, so that no activity imports a Kubernetes client.

Objects are plain JSON (`dict`), exactly as the API server sent them. A typed client drops fields that its release does
not know, and a PodDisruptionBudget must be restored with every field that it had.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Protocol

FIELD_MANAGER = "replace-etcd"  # the manager of our changes in metadata.managedFields
Object = dict[str, Any]
Patch = list[dict[str, Any]]
Condition = Callable[[Object | None], bool]
Sink = Callable[[bytes], Awaitable[None]]


@dataclass(frozen=True)
class Kind:
    """A resource of the API: its group and version, its plural and its kind."""

    api_version: str
    plural: str
    kind: str
    namespaced: bool = True

    @property
    def group(self) -> str:
        """The API group, empty for the core group."""
        return self.api_version.rpartition("/")[0]

    def path(
        self, namespace: str | None = None, name: str | None = None, subresource: str | None = None
    ) -> str:
        """Return the path of the collection, of an object in it, or of the object's subresource."""
        root = "/api" if "/" not in self.api_version else "/apis"
        parts = [root, self.api_version]
        if namespace is not None and self.namespaced:
            parts += ["namespaces", namespace]
        parts += [part for part in (self.plural, name, subresource) if part is not None]
        return "/".join(parts)


POD = Kind("v1", "pods", "Pod")
NODE = Kind("v1", "nodes", "Node", namespaced=False)
NAMESPACE = Kind("v1", "namespaces", "Namespace", namespaced=False)
SECRET = Kind("v1", "secrets", "Secret")
CONFIG_MAP = Kind("v1", "configmaps", "ConfigMap")
CLAIM = Kind("v1", "persistentvolumeclaims", "PersistentVolumeClaim")
VOLUME = Kind("v1", "persistentvolumes", "PersistentVolume", namespaced=False)
STORAGE_CLASS = Kind("storage.k8s.io/v1", "storageclasses", "StorageClass", namespaced=False)
STATEFUL_SET = Kind("apps/v1", "statefulsets", "StatefulSet")
PDB = Kind("policy/v1", "poddisruptionbudgets", "PodDisruptionBudget")
SERVICE = Kind("v1", "services", "Service")
EVENT = Kind("v1", "events", "Event")
LEASE = Kind("coordination.k8s.io/v1", "leases", "Lease")
USER_CLUSTER = Kind("onprem.cluster.gke.io/v1alpha1", "onpremuserclusters", "OnPremUserCluster")


@dataclass(frozen=True)
class Eviction:
    """The API server's answer to an eviction: admitted, or why not."""

    admitted: bool
    gone: bool = False
    status: int = 201
    reason: str = ""
    undecided: bool = False
    """Not admitted because the pod or its budget changed during the request, which has to be repeated."""


@dataclass(frozen=True)
class CommandResult:
    """A command that ended: its output and its exit code."""

    stdout: str
    stderr: str
    exit_code: int


class AdminCluster(Protocol):
    """What the activities need of the admin cluster.

    Errors: `ClusterError` and its subclasses if the API server refuses, `Unreachable` if there is no answer.
    """

    async def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object | None:
        """Read one object; None if there is none (404)."""

    async def find(
        self,
        kind: Kind,
        namespace: str | None = None,
        *,
        fields: str | None = None,
        labels: str | None = None,
    ) -> list[Object]:
        """Read a collection."""

    def pages(
        self, kind: Kind, namespace: str | None = None, *, labels: str | None = None
    ) -> AsyncIterator[list[Object]]:
        """Read a large collection in parts, so that neither the API server nor the worker holds all of it."""

    async def create(
        self, kind: Kind, manifest: Object, namespace: str | None = None, *, dry_run: bool = False
    ) -> Object:
        """Create an object, or check its admission with `dry_run`; `Conflict` if the name is taken."""

    async def replace(self, kind: Kind, manifest: Object) -> Object:
        """Write a whole object; `Conflict` if its resourceVersion is not the current one."""

    async def patch(self, kind: Kind, name: str, namespace: str | None, operations: Patch) -> Object:
        """Apply a JSON patch; `Invalid` if a `test` in it fails."""

    async def delete(
        self,
        kind: Kind,
        name: str,
        namespace: str | None,
        *,
        uid: str,
        version: str | None = None,
        grace: int | None = None,
    ) -> None:
        """Delete the object with this uid; done if it is gone, `Conflict` if the name has another uid."""

    async def evict(
        self, namespace: str, pod: str, *, uid: str, grace: int | None = None, dry_run: bool = False
    ) -> Eviction:
        """Request the eviction of the pod with this uid."""

    async def wait_for(
        self,
        kind: Kind,
        name: str,
        namespace: str | None,
        condition: Condition,
        *,
        seconds: float,
        after: Object | None = None,
        exists: bool = False,
    ) -> Object | None:
        """Watch one object (None once it is gone) until the condition is true; `NotYet` after the time limit.

        One request is enough `after` a state of the object that the server has just told, or if it surely `exists`.
        """

    async def execute(
        self, namespace: str, pod: str, container: str, command: list[str], *, seconds: float
    ) -> CommandResult:
        """Run a command in a container.

        `NotStarted` if it was refused before it started, `OutcomeUnknown` if its end was not seen.
        """

    async def stream(
        self,
        namespace: str,
        pod: str,
        container: str,
        command: list[str],
        sink: Sink,
        *,
        seconds: float,
        silence: float,
    ) -> CommandResult:
        """Run a command as `execute` does, and pass its output to the sink in chunks, as it comes.

        The next chunk is read only after the sink has taken the last one, and the result's own `stdout` is empty.
        `OutcomeUnknown` also if nothing came for `silence` seconds. The output is complete only if this returns; an
        error of the sink is raised unchanged.
        """

    async def read_log(
        self,
        namespace: str,
        pod: str,
        container: str,
        *,
        lines: int,
        previous: bool = False,
        since_seconds: int | None = None,
    ) -> str:
        """Return the last lines of a container's log, or of its `previous` run; `since_seconds` by the node's clock."""

    async def permitted(
        self,
        verb: str,
        group: str,
        resource: str,
        namespace: str | None,
        *,
        subresource: str = "",
        name: str = "",
    ) -> bool:
        """Ask by SelfSubjectAccessReview whether this identity has a right; without a name, on every object."""

    async def rules(self, namespace: str) -> list[Object]:
        """Return what this identity may do in a namespace, by SelfSubjectRulesReview: nothing if not all is known."""

    async def version(self) -> str:
        """Return the API server's version."""

    def now(self) -> datetime | None:
        """Return the API server's time, by its last answer; None if that did not tell it."""

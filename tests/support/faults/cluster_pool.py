"""What the fault matrix needs from a backend: user clusters that have a failed member."""

from collections.abc import Sequence
from typing import Any, Protocol

from temporalio.client import Client, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy

from lab.judge import Sighting
from replace_etcd.models.janitor import RestoreResult
from replace_etcd.models.result import ReplacementResult
from tests.support.faults.judge import ClusterState


class FailedCluster(Protocol):
    """A user cluster under traffic, one of whose members has failed."""

    @property
    def namespace(self) -> str:
        """The namespace of the user cluster."""

    @property
    def removed(self) -> Sequence[str]:
        """The id of every member that was ever removed."""

    @property
    def sightings(self) -> Sequence[Sighting]:
        """The observed states of the pods over time."""

    async def read_cluster_state(self) -> ClusterState:
        """Read the current state of everything that a replacement touches."""

    async def writes(self) -> tuple[frozenset[str], dict[str, frozenset[str]]]:
        """Return the acknowledged keys, and the keys that each responding member has locally."""

    async def takes_writes(self) -> bool:
        """Whether a new write is acknowledged."""

    async def keep_from_rejoining(self) -> None:
        """Prevent the failed replica from rejoining."""

    async def let_rejoin(self) -> None:
        """Undo `keep_from_rejoining`, if it was called."""


class ClusterPool(Protocol):
    """Provides one user cluster for each scenario, and reuses it if the scenario left it intact."""

    async def failed_cluster(
        self, pod_management: str, *, alarm: bool = False, dead: bool = False, lost_disk: bool = False
    ) -> FailedCluster:
        """Return a user cluster with a failed member; optionally with an alarm, a dead node or a lost disk."""

    async def cluster_with_spare_disk(self, pod_management: str) -> FailedCluster:
        """Return a healthy user cluster whose second member is the leader, and could move to a free volume."""

    def give_back(self, cluster: FailedCluster, pod_management: str) -> None:
        """Return a user cluster that the scenario left intact, for reuse."""

    async def retire(self, cluster: FailedCluster) -> None:
        """Give up a user cluster that must not be reused."""


async def start(
    client: Client, workflow: str, prefix: str, namespace: str, queue: str, **fields: Any
) -> WorkflowHandle[Any, Any]:
    """Start a workflow under the user cluster's workflow id, or return the workflow that already runs under that id."""
    return await client.start_workflow(
        workflow,
        {"user_cluster": namespace, **fields},
        id=f"{prefix}.{namespace}",
        task_queue=queue,
        id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
        result_type=ReplacementResult if workflow == "ReplaceEtcdReplica" else RestoreResult,
    )

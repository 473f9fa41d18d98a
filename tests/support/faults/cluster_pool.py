"""What the fault matrix needs from a backend: user clusters that have a failed member."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from temporalio.client import Client, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy

from lab.judge import Sighting
from replace_etcd.models.janitor import RestoreResult
from replace_etcd.models.result import ReplacementResult
from tests.support.faults.judge import Look


class FailedCluster(Protocol):
    """A user cluster under traffic, one of whose members has failed."""

    @property
    def namespace(self) -> str:
        """Where it is."""

    @property
    def removed(self) -> Sequence[str]:
        """The id of every member that was ever removed."""

    @property
    def sightings(self) -> Sequence[Sighting]:
        """The pods as they came and went."""

    async def look(self) -> Look:
        """Everything that a replacement touches, as it is now."""

    async def writes(self) -> tuple[frozenset[str], dict[str, frozenset[str]]]:
        """What was acknowledged, and what each member has that answers, asked of it alone."""

    async def takes_writes(self) -> bool:
        """Whether a write that comes now is acknowledged."""

    async def keep_from_rejoining(self) -> None:
        """Let the failed replica never join again."""

    async def let_rejoin(self) -> None:
        """Let it join, if it was kept from it."""


class ClusterPool(Protocol):
    """Provides one user cluster for each scenario, and reuses it if the scenario left it intact."""

    async def failed_cluster(
        self, pod_management: str, *, alarm: bool = False, dead: bool = False, lost_disk: bool = False
    ) -> FailedCluster:
        """A user cluster with a failed member: with an alarm, on a dead node, and with its disk lost, if wished."""

    def give_back(self, cluster: FailedCluster, pod_management: str) -> None:
        """Nothing is left of what was done to it: it may serve again."""

    async def retire(self, cluster: FailedCluster) -> None:
        """Nobody asks for it any more."""


async def start(
    client: Client, workflow: str, prefix: str, namespace: str, queue: str, **fields: Any
) -> WorkflowHandle[Any, Any]:
    """Start a workflow for a user cluster, under the id that keeps a second one out; one that runs is taken."""
    return await client.start_workflow(
        workflow,
        {"user_cluster": namespace, **fields},
        id=f"{prefix}.{namespace}",
        task_queue=queue,
        id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
        result_type=ReplacementResult if workflow == "ReplaceEtcdReplica" else RestoreResult,
    )

"""Activities against an API server: the simulated one, and in `make test-full` the real one, too.

In `make test-full`, tests/lab also holds the simulated one to what the real one does.
"""

import asyncio
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, TypeVar, cast

import pytest
from pydantic import BaseModel
from temporalio.testing import ActivityEnvironment

from activities.replacement_record import RecordActivities
from lab.control_plane import ControlPlane
from lab.pki import AdminPki
from replace_etcd.cluster import NODE, SERVICE, STATEFUL_SET, AdminCluster, Object
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.kubernetes.shapes.pod_template import find_flag
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.models.record import Record
from replace_etcd.models.steps import Fence, StepInput, StepResult
from replace_etcd.settings import Settings
from replace_etcd.temporal.runs import Chain, UntoldEnd
from replace_etcd.toolbox import TemporalIdentity, Toolbox
from tests.support.lab.control_plane import client, pki, run_control_plane, world
from tests.support.lab.world import World
from tests.support.script import TARGET

__all__ = ["Bench", "ScriptedRuns", "client", "now", "pki", "world"]

R = TypeVar("R", bound=StepResult)
O = TypeVar("O", bound=BaseModel)  # noqa: E741
IDENTITY = TemporalIdentity("temporal-1", "default")
SETTINGS = Settings(failure_probe_seconds=0)


@pytest.fixture(
    scope="package", params=["simulated", pytest.param("real", marks=pytest.mark.needs("kubernetes", "time"))]
)
def control_plane(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, pki: AdminPki
) -> Iterator[ControlPlane]:
    with run_control_plane(request.param, tmp_path_factory.mktemp(request.param), pki) as started:
        yield started


@pytest.fixture
async def cluster(control_plane: ControlPlane) -> AsyncIterator[AdminCluster]:
    connected = await connect(str(control_plane.kubeconfig), None)
    yield connected
    await connected.close()


class ScriptedRuns:
    """What Temporal says of runs, by first run id; nothing is known of any other."""

    def __init__(self) -> None:
        self.states: dict[str, Chain] = {}
        self.cancelled: list[str] = []
        self.newest: dict[str, bool] = {}
        self.ends: dict[str, UntoldEnd] = {}
        self.restored: set[str] = set()

    async def state_of(self, record: Record) -> Chain:
        return self.states.get(record.first_run_id, Chain.UNKNOWN)

    async def cancel(self, workflow_id: str, run_id: str) -> None:
        self.cancelled.append(run_id)

    async def untold_end(self, workflow_id: str, run_id: str) -> UntoldEnd | None:
        return self.ends.get(run_id)

    async def is_restored(self, user_cluster: str, run_id: str) -> bool:
        return run_id in self.restored

    async def requested_by(self, workflow_id: str, run_id: str) -> str:
        return "temporal-cli:ann@host"

    async def is_newest(self, workflow_id: str, run_id: str) -> bool | None:
        return self.newest.get(run_id)


class Bench:
    """A namespace with the objects that the activities act on, and orders for them."""

    def __init__(self, cluster: AdminCluster, target: ReplacementTarget) -> None:
        self.cluster = cluster
        self.target = target
        self.runs = ScriptedRuns()
        self.tools = Toolbox(cluster, SETTINGS, IDENTITY, self.runs)
        self.run_id = uuid.uuid4().hex
        self.runs.states[self.run_id] = Chain.RUNNING
        self.generation = 0

    def input(self, kind: type[O], phase: Phase = Phase.PROTECTING, **fields: Any) -> O:
        """The next order of the run that holds the record."""
        self.generation += 1
        return kind(target=self.target, fence=self.fence(self.generation, phase), **fields)

    def fence(self, generation: int, phase: Phase = Phase.PROTECTING, **changes: Any) -> Fence:
        """A fence of this run."""
        fence = Fence(
            workflow_id=f"replace-etcd.{self.target.user_cluster}",
            first_run_id=self.run_id,
            run_id=self.run_id,
            generation=generation,
            phase=phase,
        )
        return fence.model_copy(update=changes)

    async def run(self, activity: Callable[[O], Awaitable[R]], input: O) -> R:
        """Run one attempt of an activity."""
        done: R = await asyncio.wait_for(ActivityEnvironment().run(activity, input), 60)
        return done

    async def claim(self) -> None:
        """Take the record, as the workflow does before its first change."""
        await self.run(RecordActivities(self.tools).claim_replacement_record, self.input(StepInput))

    async def stateful_set(self) -> Object:
        """The StatefulSet as it is."""
        found = await self.cluster.get(STATEFUL_SET, "kube-etcd", self.target.user_cluster)
        assert found is not None
        return found


@pytest.fixture
async def bench(world: World, cluster: AdminCluster) -> Bench:
    """A StatefulSet without pods (nothing schedules them), a node, and pins that fit."""
    node = await world.node()
    made = await cluster.create(STATEFUL_SET, stateful_set(), world.namespace)
    made_node = await cluster.get(NODE, node)
    assert made_node is not None
    target = TARGET.model_copy(
        update={
            "user_cluster": world.namespace,
            "stateful_set_uid": made["metadata"]["uid"],
            "update_strategy": made["spec"]["updateStrategy"],
            "flag": find_flag(made["spec"]["template"]["spec"], "kube-etcd"),
            "node": node,
            "node_uid": made_node["metadata"]["uid"],
            "pdb_uid": None,
        }
    )
    return Bench(cluster, target)


class _WithoutServices:
    """An admin cluster that refuses everything about Services."""

    def __init__(self, cluster: AdminCluster) -> None:
        self._cluster = cluster

    def __getattr__(self, name: str) -> Any:
        def ask(*arguments: Any, **more: Any) -> Any:
            if SERVICE in arguments:
                raise Forbidden(403, "Forbidden", "not the Services")
            return getattr(self._cluster, name)(*arguments, **more)

        return ask


def without_services(tools: Toolbox) -> Toolbox:
    """A worker whose right to Services was revoked."""
    return replace(tools, cluster=cast(AdminCluster, _WithoutServices(tools.cluster)))


def stateful_set() -> Object:
    """As the vendor writes it: the strategy named, `rollingUpdate` left out."""
    labels = {"app": "kube-etcd"}
    container = {"name": "kube-etcd", "image": "etcd", "args": ["--name=x", "--initial-cluster-state=new"]}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "kube-etcd"},
        "spec": {
            "replicas": 1,
            "serviceName": "kube-etcd",
            "selector": {"matchLabels": labels},
            "updateStrategy": {"type": "RollingUpdate"},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [container], "nodeSelector": {"test": "nowhere"}},
            },
        },
    }


def now() -> datetime:
    return datetime.now(UTC)

"""Three scripted members in their pods, for the steps that stop a member."""

from typing import Any

from replace_etcd.kubernetes.cluster import NODE, POD, CommandResult, Kind, Patch
from replace_etcd.kubernetes.cluster import STATEFUL_SET as STATEFUL_SETS
from replace_etcd.kubernetes.objects import Object, Pod, StatefulSet
from replace_etcd.models.errors import (
    ReplacementError,
)
from tests.support.doubles.recheck import TARGET
from tests.support.etcd.scripted_etcd import NAMES, ScriptedEtcd

FAILED = TARGET.replica


class FakeAdminCluster(ScriptedEtcd):
    """Three pods of one StatefulSet, each on a schedulable node. A deleted pod is re-created at once."""

    def __init__(self) -> None:
        super().__init__()
        self.deleted: list[str] = []
        self.error: ReplacementError | None = None
        self.objects[STATEFUL_SETS.plural, "kube-etcd"] = STATEFUL_SET
        for name in NAMES:
            self.objects[POD.plural, name] = pod(name)
            self.objects[NODE.plural, f"node-of-{name}"] = {"metadata": {"uid": TARGET.node_uid}, "spec": {}}

    def of(self, kind: Kind, name: str) -> Object:
        return self.objects[kind.plural, name]

    async def wait_for(self, kind: Kind, name: str, *_: Any, **__: Any) -> Object:
        """Time out at once if the condition is false, since nothing changes by itself in this fake."""
        holds = _[-1]
        if not holds(found := kind.view(self.of(kind, name))):
            raise TimeoutError
        return found

    async def patch(self, kind: Kind, name: str, namespace: str | None, operations: Patch) -> Object:
        found = self.of(kind, name)
        for operation in operations:
            part, _, field = str(operation["path"])[1:].partition("/")
            if operation["op"] != "test":
                found[part][field] = operation.get("value", False)
        return kind.view(found)

    async def delete(self, kind: Kind, name: str, namespace: str, *, uid: str, grace: int | None) -> None:
        self.deleted.append(uid)
        self.objects[kind.plural, name] = pod(name, flag="new")

    async def execute(self, *place: Any, seconds: float) -> CommandResult:
        if self.error is not None:
            raise self.error
        return await super().execute(*place, seconds=seconds)


class FakeAttempt:
    """An attempt that holds the record."""

    async def check_before_change(self) -> None:
        """Always succeed."""

    def settled(self) -> None:
        """Do nothing."""


def pod(name: str, flag: str = "existing", state: str = "running") -> Pod:
    return Pod(
        {
            "metadata": {
                "name": name,
                "namespace": TARGET.user_cluster,
                "uid": f"uid-of-{name}",
                "ownerReferences": [{"uid": TARGET.stateful_set_uid}],
            },
            "spec": {
                "nodeName": f"node-of-{name}",
                "containers": [{"name": "kube-etcd", "args": [f"--initial-cluster-state={flag}"]}],
            },
            "status": {
                "phase": "Running",
                "containerStatuses": [{"name": "kube-etcd", "state": {state: {}}}],
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        }
    )


STATEFUL_SET = StatefulSet(
    {
        "metadata": {"uid": TARGET.stateful_set_uid, "namespace": TARGET.user_cluster},
        "spec": {"selector": {}, "template": pod(FAILED).json},
    }
)

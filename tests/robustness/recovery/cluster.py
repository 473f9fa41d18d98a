"""The lab's user cluster, which loses its quorum again for each recovery."""

import asyncio

from lab.fixture.names import CONTAINER, NAMESPACE, REPLICAS, STATEFUL_SET, claim_of
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.models.record import Record
from tests.robustness.recovery.judge import SURVIVOR, Observed
from tests.support.members_left import leave, listed
from tests.support.recovery import KEPT, corrupt, lose_node, read, workloads, write

RECORD = "kube-etcd-replacement-recovery"
FIRST, SECOND, _ = REPLICAS


class LabCluster:
    """Breaks the user cluster, and reads what the judge needs."""

    def __init__(self, product):
        self._product, self._lab, self._kube = product, product.lab, product.kube
        self.acknowledged = frozenset()
        self.serving = len(REPLICAS)
        self.old_data = {}
        self.can_undo = False
        """Whether each volume has the old data, which a new volume has not."""
        self._lost = None

    async def lose_quorum(self, *, with_node):
        """Destroy two members; the second with its node. The last write is on no sound volume but the survivor's."""
        await self._write()
        await corrupt(self._product, FIRST)
        await self._write()
        if with_node:
            claim = await self._kube.get("persistentvolumeclaims", claim_of(SECOND), NAMESPACE)
            self._lost = await lose_node(self._product, SECOND), claim["spec"]["volumeName"]
        else:
            await corrupt(self._product, SECOND)
        self.serving, self.can_undo = 0, not with_node
        self.old_data = (await self.observe()).in_use

    async def lose_member(self):
        """Let one member leave, as its preStop hook would; nothing happens if it has left."""
        await leave(self._product, SURVIVOR, SECOND)
        await self._write()
        self.serving, self.can_undo = len(REPLICAS) - 1, False

    async def _write(self):
        key = str(len(self.acknowledged))
        await write(self._product, SURVIVOR, key)
        self.acknowledged |= {key}

    async def reuse_lost_node(self):
        """Turn the node on again, and offer its volume to the next member that needs one."""
        (node, volume), self._lost = self._lost, None
        await self._lab.power_on(node)
        await self._kube.patch("persistentvolumes", volume, {"spec": {"claimRef": None}})

    async def scale_up(self):
        """Do what the record warns against."""
        await self._kube.patch("statefulsets", STATEFUL_SET, {"spec": {"replicas": len(REPLICAS)}}, NAMESPACE)

    async def record(self):
        found = await self._kube.find("configmaps", RECORD, NAMESPACE)
        return found and Record.from_data(found["data"])

    async def observe(self):
        pods = [
            pod
            for pod in await self._kube.list("pods", NAMESPACE)
            if pod["metadata"]["name"] in REPLICAS and "deletionTimestamp" not in pod["metadata"]
        ]
        running = frozenset(pod["metadata"]["name"] for pod in pods if container_runs(pod, CONTAINER))
        asked = sorted(running) if len(running) > 1 else []
        found = await asyncio.gather(*(read(self._product, pod) for pod in asked))
        answers = {pod: answer for pod, answer in zip(asked, found, strict=True) if answer}
        members = await listed(self._product, SURVIVOR) if SURVIVOR in answers else []
        files = await self._lab.files()
        claims = await self._kube.list("persistentvolumeclaims", NAMESPACE)
        volumes = [
            await self._kube.get("persistentvolumes", each["spec"]["volumeName"])
            for each in claims
            if each["spec"].get("volumeName")
        ]
        disks = tuple(f"{each['spec']['local']['path']}/" for each in volumes)
        return Observed(
            workloads=await workloads(self._product),
            pods={pod["metadata"]["name"]: _place_of(pod) for pod in pods},
            running=running,
            databases={path: inode for path, inode in files.items() if path.endswith("/snap/db")},
            logs={path: inode for path, inode in files.items() if path.endswith(".wal")},
            kept=frozenset(path for path in files if KEPT in path and any(disk in path for disk in disks)),
            record=await self.record(),
            members={each.get("name", ""): each.get("isLearner", False) for each in members},
            starts={pod["metadata"]["name"]: _start_of(pod) for pod in pods},
            keys={pod: keys for pod, (_, keys) in answers.items()},
            clusters=frozenset(cluster for cluster, _ in answers.values()),
        )


def _place_of(pod):
    owners = pod["metadata"].get("ownerReferences") or []
    return pod["spec"].get("nodeName", ""), ", ".join(
        [*(owner["kind"] for owner in owners), *pod["metadata"].get("finalizers", [])]
    )


def _start_of(pod):
    return pod["metadata"]["uid"], sum(
        each["restartCount"] for each in pod["status"].get("containerStatuses", [])
    )

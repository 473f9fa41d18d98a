"""The lab's user cluster, which loses its quorum again for each recovery."""

import asyncio
import base64
from contextlib import suppress

from lab.client import LabError
from lab.fixture.names import CONTAINER, DATA_DIRECTORY, NAMESPACE, REPLICAS, STATEFUL_SET, claim_of
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.models.record import Record
from tests.robustness.recovery.judge import KEPT, SURVIVOR, Observed
from tests.support.members_left import leave, listed
from tests.support.recovery import workloads
from tests.support.waiting import until

RECORD = "kube-etcd-replacement-recovery"
FIRST, SECOND, _ = REPLICAS
WITHIN = 120.0


def _encoded(text):
    return base64.b64encode(text.encode()).decode()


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
        await self._lab.destroy_other(
            NAMESPACE, FIRST, container=CONTAINER, directory=DATA_DIRECTORY, fault="corrupt-db"
        )
        await self._write()
        if with_node:
            await self._lose_node()
        else:
            await self._lab.destroy_other(
                NAMESPACE, SECOND, container=CONTAINER, directory=DATA_DIRECTORY, fault="corrupt-db"
            )
        self.serving, self.can_undo = 0, not with_node
        self.old_data = (await self.observe()).in_use

    async def lose_member(self):
        """Let one member leave, as its preStop hook would; nothing happens if it has left."""
        await leave(self._product, SURVIVOR, SECOND)
        await self._write()
        self.serving, self.can_undo = len(REPLICAS) - 1, False

    async def _write(self):
        key = f"matrix/{len(self.acknowledged)}"

        async def is_acknowledged():
            with suppress(LabError):  # during an election
                return await self._lab.call_etcd(SURVIVOR, "kv/put", {"key": _encoded(key), "value": ""})

        await until(is_acknowledged, within=WITHIN)
        self.acknowledged |= {key}

    async def _lose_node(self):
        node = (await self._kube.get("pods", SECOND, NAMESPACE))["spec"]["nodeName"]
        claim = await self._kube.get("persistentvolumeclaims", claim_of(SECOND), NAMESPACE)
        self._lost = node, claim["spec"]["volumeName"]
        await self._lab.power_off(node)
        # The node controller would take almost a minute to write this.
        silent = {"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"}
        await self._kube.patch("nodes", node, {"status": {"conditions": [silent]}}, subresource="status")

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
        answers = {pod: answer for pod, answer in await asyncio.gather(*map(self._read, asked)) if answer}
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
            keys={pod: _keys_in(answer) for pod, answer in answers.items()},
            clusters=frozenset(answer["header"]["cluster_id"] for answer in answers.values()),
        )

    async def _read(self, pod):
        with suppress(LabError, TimeoutError):
            async with asyncio.timeout(2):
                keys = {"key": _encoded("matrix/"), "range_end": _encoded("matrix0")}
                return pod, await self._lab.call_etcd(pod, "kv/range", keys)
        return pod, None


def _place_of(pod):
    owners = pod["metadata"].get("ownerReferences") or []
    return pod["spec"].get("nodeName", ""), ", ".join(
        [*(owner["kind"] for owner in owners), *pod["metadata"].get("finalizers", [])]
    )


def _start_of(pod):
    return pod["metadata"]["uid"], sum(
        each["restartCount"] for each in pod["status"].get("containerStatuses", [])
    )


def _keys_in(answer):
    return frozenset(base64.b64decode(each["key"]).decode() for each in answer.get("kvs", []))

"""Adds a second user cluster to a lab: a copy of the first one's etcd, with its own volumes."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

from lab.fixture.names import OTHER_NAMESPACE, REPLICAS
from lab.fixture.user_cluster import disruption_budget, service
from replace_etcd.etcd.etcdctl import etcdctl, parse_members
from replace_etcd.kubernetes.cluster import CLAIM, PDB, POD, SECRET, STATEFUL_SET, VOLUME, AdminCluster, Kind
from replace_etcd.kubernetes.objects import Object
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.models.errors import NotStarted, OutcomeUnknown
from replace_etcd.settings import Settings
from tests.support.kubernetes.readiness import is_ready

FIRST = "user-cluster-1"
KEYS = [f"key-{number}" for number in range(20)]
SETTINGS = Settings()
WITHIN = 480.0
NAMESPACE = Kind("v1", "namespaces", "Namespace")
SERVICE = Kind("v1", "services", "Service")


class AnotherUserCluster:
    """A user cluster in a namespace of its own."""

    def __init__(self, cluster: AdminCluster, namespace: str = OTHER_NAMESPACE) -> None:
        self.namespace = namespace
        self._cluster = cluster

    async def set_up(self, *flags: str, env: Sequence[Object] = (), **fields: Any) -> None:
        """Create the user cluster, optionally with more flags, variables and container fields, and write keys to it."""
        cluster, namespace = self._cluster, self.namespace
        if await cluster.get(NAMESPACE, namespace) is None:
            await cluster.create(NAMESPACE, {"metadata": {"name": namespace}})
        for replica in REPLICAS:
            claim = await self._found(CLAIM, f"data-{replica}", FIRST)
            volume = await self._found(VOLUME, claim["spec"]["volumeName"], None)
            name = f"{namespace}-data-{replica}"
            reserved = {"namespace": namespace, "name": f"data-{replica}"}
            disk: Any = {"local": {"path": f"/mnt/disks/{name}"}}
            if "flexVolume" in volume["spec"]:
                disk = {"flexVolume": volume["spec"]["flexVolume"] | {"options": {"disk": name}}}
            await cluster.create(VOLUME, _copy(volume, name, **disk, claimRef=reserved))
            await cluster.create(CLAIM, _copy(claim, volumeName=name), namespace)
        for secret in await cluster.find(SECRET, FIRST):
            await cluster.create(SECRET, _copy(secret), namespace)
        await cluster.create(SERVICE, service(), namespace)
        await cluster.create(PDB, disruption_budget("kube-etcd"), namespace)
        stateful_set = await self._found(STATEFUL_SET, SETTINGS.stateful_set, FIRST)
        for replica in REPLICAS:
            await cluster.wait_for(CLAIM, f"data-{replica}", namespace, _is_bound, seconds=WITHIN)
        container = stateful_set["spec"]["template"]["spec"]["containers"][0]
        container.update(fields, args=[*container["args"], *flags], env=[*container["env"], *env])
        await cluster.create(STATEFUL_SET, _copy(stateful_set), namespace)
        for replica in REPLICAS:
            await cluster.wait_for(POD, replica, namespace, is_ready, seconds=WITHIN)
        await _until(self.serves)
        await _until(self._has_written)

    async def destroy(self, replica: str, *, for_good: bool = False) -> None:
        """Make a member fail by emptying its data directory, so that its peers reject it if they answer in time.

        With `for_good`, the member cannot open its database instead, so it fails whatever its peers do.
        """
        data = "/var/lib/etcd/member"
        damage = f"rm {data}/snap/db; mkdir {data}/snap/db" if for_good else f"rm -rf {data}"
        script = f"{damage}; kill 1"
        with suppress(OutcomeUnknown):
            await self._cluster.execute(
                self.namespace, replica, SETTINGS.container, ["/bin/sh", "-c", script], seconds=20
            )

        async def is_down() -> bool:
            return not is_ready(await self._cluster.get(POD, replica, self.namespace))

        await _until(is_down)

    async def cluster_state(self) -> dict[str, Any]:
        """Read the objects that a replacement in this user cluster could change."""
        budget = await self._found(PDB, SETTINGS.pdb, self.namespace)
        return {
            "StatefulSet": (await self._found(STATEFUL_SET, SETTINGS.stateful_set, self.namespace))["spec"],
            "budget": (budget["metadata"]["uid"], budget["spec"]),
            "pods": {
                pod["metadata"]["name"]: pod["metadata"]["uid"]
                for pod in await self._cluster.find(POD, self.namespace)
            },
        }

    async def lost_nothing(self, before: dict[str, Any], failed: str) -> None:
        """Assert that three voters have every key, and that PDB, template and survivors' pods are as before."""
        after = await self.cluster_state()
        assert (after["StatefulSet"], after["budget"][1]) == (before["StatefulSet"], before["budget"][1])
        assert after["pods"] == before["pods"] | {failed: after["pods"][failed]}
        await self.has_every_key()

    async def has_every_key(self) -> None:
        """Assert that there are three voters, and that each has every acknowledged key."""
        listed = parse_members((await self.etcdctl(REPLICAS[0], "member", "list", "-w", "json")).stdout)
        assert len([member for member in listed if member.started and not member.learner]) == 3
        for replica in REPLICAS:
            read = await self.etcdctl(replica, "get", "key-", "--prefix", "--keys-only", "--consistency=s")
            assert set(read.stdout.split()) == set(KEYS), replica

    async def etcdctl(self, pod: str, *arguments: str) -> Any:
        """Run `etcdctl` in one of the etcd pods, against the member in that pod."""
        access = documented_access(SETTINGS)
        command = etcdctl(list(arguments), access, endpoint=access.endpoint, seconds=5)
        return await self._cluster.execute(self.namespace, pod, SETTINGS.container, command, seconds=15)

    async def places(self) -> dict[str, str]:
        """Return the node of each etcd pod."""
        pods = await self._cluster.find(POD, self.namespace)
        return {
            pod["metadata"]["name"]: pod["spec"].get("nodeName", "")
            for pod in pods
            if pod["metadata"]["name"] in REPLICAS
        }

    async def serves(self) -> bool:
        """Whether every member is healthy."""
        with suppress(NotStarted, OutcomeUnknown):
            asked = [await self.etcdctl(replica, "endpoint", "health") for replica in REPLICAS]
            return all(answer.exit_code == 0 for answer in asked)
        return False

    async def _has_written(self) -> bool:
        """Try to write every key, and return whether that succeeded; a command may time out on a busy machine."""
        with suppress(NotStarted, OutcomeUnknown):
            access = documented_access(SETTINGS)
            puts = "".join(f"put {key} {key}\n" for key in KEYS)
            transaction = etcdctl(["txn"], access, endpoint=access.endpoint, seconds=5)
            command = ["sh", "-c", 'printf "\n%s\n\n" "$0" | "$@"', puts, *transaction]
            written = await self._cluster.execute(
                self.namespace, REPLICAS[0], SETTINGS.container, command, seconds=15
            )
            return written.exit_code == 0
        return False

    async def _found(self, kind: Kind, name: str, namespace: str | None) -> Object:
        found = await self._cluster.get(kind, name, namespace)
        assert found is not None
        return found


def _is_bound(claim: Object | None) -> bool:
    return claim is not None and claim.get("status", {}).get("phase") == "Bound"


async def _until(holds: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(WITHIN):
        while not await holds():  # noqa: ASYNC110 - the cluster can only be polled
            await asyncio.sleep(0.1)


def _copy(found: Object, name: str | None = None, **spec: Any) -> Object:
    """Copy an object for the other namespace, with some fields of its spec replaced."""
    metadata = {key: found["metadata"][key] for key in ("name", "labels") if key in found["metadata"]}
    kept = {key: value for key, value in found.items() if key not in ("metadata", "status")}
    if spec:
        kept["spec"] = found["spec"] | spec
    return kept | {"metadata": metadata | ({"name": name} if name else {})}

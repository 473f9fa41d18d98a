"""Carries out the runbook by hand, as it is written or step by step."""

import json
from pathlib import Path
from typing import Any

from lab.fixture.names import NAMESPACE, REPLICAS, SERVICE, node_of
from tests.support.lab.by_hand import Kubectl, KubectlFailed, utility_pod
from tests.support.waiting import until

SCRIPT = Path(__file__).with_name("runbook.sh")
FLAG = "--initial-cluster-state="


class ByHand:
    """One manual replacement; each method is one step that a person takes."""

    def __init__(self, kubectl: Kubectl, replica: str) -> None:
        self.kubectl = kubectl
        self.replica = replica
        self.ordinal = int(replica.rpartition("-")[2])
        self.node = node_of(replica)
        self.survivor = next(name for name in REPLICAS if name != replica)

    async def set_flag(self, value: str, strategy: str | None = None) -> None:
        """Edit the StatefulSet's argument, and its update strategy if asked to."""
        stateful_set = await self.kubectl.get("statefulset", "kube-etcd")
        args = stateful_set["spec"]["template"]["spec"]["containers"][0]["args"]
        edited = [f"{FLAG}{value}" if word.startswith(FLAG) else word for word in args]
        template = {"spec": {"containers": [{"name": "kube-etcd", "args": edited}]}}
        spec: dict[str, Any] = {"template": template}
        if strategy:
            spec["updateStrategy"] = {"type": strategy, "rollingUpdate": None}
        await self.kubectl(
            "patch", "statefulset", "kube-etcd", "--type=strategic", "--patch", json.dumps({"spec": spec})
        )

    async def remove_member(self) -> None:
        """Find the failed member's id and remove the member; retry while a rollout restarts the members."""

        async def removed() -> bool:
            try:
                identifier = (await self.kubectl.member_ids(self.survivor))[self.replica]
                await self.kubectl.etcdctl(self.survivor, "member", "remove", identifier)
            except KubectlFailed:
                return False
            except KeyError:  # an earlier attempt removed the member, but its response was lost
                return True
            return True

        await until(removed)

    async def add_member(self) -> None:
        """Add the new member, which the runbook omits. etcd refuses this for some seconds after the removal."""
        peer = f"https://{self.replica}.{SERVICE}:2380"

        async def added() -> bool:
            try:
                await self.kubectl.etcdctl(
                    self.survivor, "member", "add", self.replica, f"--peer-urls={peer}"
                )
            except KubectlFailed:
                return peer in await self.kubectl.etcdctl(self.survivor, "member", "list")
            return True

        await until(added)

    async def create_utility_pod(self) -> None:
        """Create the utility Pod, and wait until it is Ready."""
        manifest = json.dumps(utility_pod(self.ordinal, self.node))
        await self.kubectl("apply", "--filename=-", feed=manifest)
        await self.kubectl(
            "wait", "--for=condition=Ready", f"pod/etcd-utility-{self.ordinal}", "--timeout=30s"
        )

    async def clean(self) -> None:
        """Empty the data directory from the utility Pod, and delete the Pod."""
        pod = f"etcd-utility-{self.ordinal}"
        await self.kubectl("exec", pod, "--", "/bin/bash", "-c", "rm -rf /var/lib/etcd/*")
        await self.kubectl("delete", "pod", pod)

    async def started_and_ready(self) -> None:
        """Wait until the member is started and healthy, and its pod is Ready."""

        async def healthy() -> bool:
            try:
                await self.kubectl.etcdctl(self.replica, "endpoint", "health")
            except KubectlFailed:
                return False
            pod = await self.kubectl.get("pod", self.replica)
            return any(item["ready"] for item in pod["status"]["containerStatuses"])

        await until(healthy)

    async def check_the_pod(self) -> None:
        """Watch the pod until it has failed, as a person would check whether it starts before going on."""

        async def failed() -> bool:
            pod = await self.kubectl.get("pod", self.replica)
            return any(item["restartCount"] for item in pod["status"].get("containerStatuses", []))

        await until(failed)

    async def as_it_is_written(self) -> None:
        """Run `runbook.sh`: the runbook's eleven steps as written, so without `member add` and without waits."""
        await self.kubectl.script(
            SCRIPT,
            utility_pod(self.ordinal, self.node),
            USER_CLUSTER_NAME=NAMESPACE,
            NODE_NAME=self.node,
            MEMBER_NUMBER=str(self.ordinal),
            WORKING_POD=self.survivor,
        )

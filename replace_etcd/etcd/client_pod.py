"""Runs commands in the client Pod, which is created by whichever step first needs it.

By itself the Pod changes nothing, so its creation needs no fence. It cannot outlive the replacement, because the record
owns it (`replace_etcd/kubernetes/pods/client_pod.py`).

The commands that run in it do need the fence. While the Pod starts, the lease of the caller's attempt may end, so no
change is sent after such a wait: the next attempt checks the record again.
"""

import time
from contextlib import suppress

from replace_etcd.cluster import CONFIG_MAP, NODE, POD, CommandResult, Object
from replace_etcd.errors import Conflict, Forbidden, Invalid, NotSent, NotStarted, NotYet, ReplacementError
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.pods.client_pod import (
    CONTAINER,
    can_be_used,
    client_pod,
    client_pod_name,
    is_owned_by_record,
)
from replace_etcd.kubernetes.pods.utility_pod import why_not_ready
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.toolbox import Toolbox

READY_SECONDS = 60.0
GONE_SECONDS = 20.0
LOOK_SECONDS = 5.0
"""The longest that a change may wait for the Pod. With the handshake of the exec it is less than what is left of the
lease after `Attempt.check_before_change`."""
NEEDS_NO_ROOT = (["endpoint", "status"], ["member", "list"], ["alarm", "list"])
QUESTIONS = ("endpoint", "get", "user")
"""The commands of ours that need root and change nothing."""


def needs_client_pod(target: ReplacementTarget, arguments: list[str]) -> bool:
    """Whether only root may run this `etcdctl` command, and only the client Pod has root's certificate."""
    return bool(target.client_secret) and arguments[:2] not in NEEDS_NO_ROOT


class ClientPod:
    """The client Pod of each user cluster."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._name = client_pod_name(tools.settings)

    async def execute(
        self, target: ReplacementTarget, command: list[str], arguments: list[str], *, seconds: float
    ) -> CommandResult:
        """Run a command, with these arguments of `etcdctl`, once the Pod is Ready.

        `NotStarted` if the Pod cannot start. `NotSent` if a retry may help, also after a change has waited too long.
        """
        began = time.monotonic()
        try:
            await self._must_be_ready(target)
        except ReplacementError as error:
            lasts = isinstance(error, NotYet | Forbidden | Invalid)
            raise (NotStarted if lasts else NotSent)(f"etcdctl needs pod {self._name}: {error}") from error
        if arguments[0] not in QUESTIONS and time.monotonic() - began > LOOK_SECONDS:
            raise NotSent(f"pod {self._name} had to start first; now the command can be sent")
        return await self._tools.cluster.execute(
            target.user_cluster, self._name, CONTAINER, command, seconds=seconds
        )

    async def _must_be_ready(self, target: ReplacementTarget) -> None:
        cluster, namespace = self._tools.cluster, target.user_cluster
        pod = await self._find(namespace)
        usable = pod is not None and can_be_used(pod, target)
        if pod is not None and usable and is_ready(pod):
            return
        if pod is not None and not (usable and await self._may_start(pod)):
            await self._delete(pod)
            pod = None
        if pod is None:
            await self._create(target)
        try:
            await cluster.wait_for(POD, self._name, namespace, is_ready, seconds=READY_SECONDS)
        except NotYet as error:
            why = why_not_ready(await cluster.get(POD, self._name, namespace))
            raise NotYet(f"{error}; {why}" if why else str(error)) from error

    async def _may_start(self, pod: Object) -> bool:
        """Whether the Pod's node answers; a Pod that still pulls its image must not be deleted."""
        name = pod["spec"].get("nodeName")
        node = await self._tools.cluster.get(NODE, name) if name else None
        return not name or (node is not None and node_is_ready(node))

    async def _find(self, namespace: str) -> Object | None:
        """Return the Pod, if there is one; `NotYet` if it is somebody else's."""
        pod = await self._tools.cluster.get(POD, self._name, namespace)
        if pod is not None and not is_owned_by_record(pod, self._tools.settings):
            raise NotYet(f"there is a pod {self._name} that replace-etcd did not create: delete it")
        return pod

    async def _create(self, target: ReplacementTarget) -> None:
        settings, cluster = self._tools.settings, self._tools.cluster
        record = await cluster.get(CONFIG_MAP, settings.record, target.user_cluster)
        if record is None:
            raise NotYet(f"there is no record (ConfigMap {settings.record}) that could own it")
        with suppress(Conflict):  # another command has created it at the same time
            await cluster.create(POD, client_pod(target, settings, record), target.user_cluster)

    async def _delete(self, pod: Object) -> None:
        """Delete the Pod without waiting for its node, which may be dead: no command in it runs for long."""
        uid, namespace = pod["metadata"]["uid"], pod["metadata"]["namespace"]
        await self._tools.cluster.delete(POD, self._name, namespace, uid=uid, grace=0)
        await self._tools.cluster.wait_for(
            POD,
            self._name,
            namespace,
            lambda found: found is None or found["metadata"]["uid"] != uid,
            seconds=GONE_SECONDS,
        )

"""Runs `etcdctl` in the client Pod, which has root's credentials for an etcd cluster with authentication.

The first step that needs the Pod creates it. The Pod alone changes nothing, so its creation is not fenced. It cannot
outlive the replacement, because the record is its owner (`replace_etcd/kubernetes/pods/client_pod.py`).

The commands in the Pod do need the fence. The lease of the calling attempt may expire while the Pod starts, so no
change is sent after such a wait: the next attempt checks the record again.
"""

import time
from dataclasses import dataclass

from replace_etcd.etcd.etcdctl import only_reads
from replace_etcd.kubernetes.cluster import CONFIG_MAP, NODE, POD, CommandResult
from replace_etcd.kubernetes.edits.patches import UNFENCED
from replace_etcd.kubernetes.objects import Node, Pod
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.pods.client_pod import (
    CONTAINER,
    access_in_client_pod,
    can_be_used,
    client_pod,
    client_pod_name,
    is_owned_by_record,
)
from replace_etcd.kubernetes.pods.utility_pod import has_started
from replace_etcd.models.errors import (
    Conflict,
    Forbidden,
    Invalid,
    NotSent,
    NotStarted,
    NotYet,
    ReplacementError,
)
from replace_etcd.models.recovery import Target
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.runs.toolbox import Toolbox

READY_SECONDS = 60.0
GONE_SECONDS = 20.0
MAX_WAIT_SECONDS = 5.0
"""The longest that a change may wait for the Pod.

Together with the handshake of the exec, it is less than the lease that remains after `Attempt.check_before_change`.
"""
TRIED_WITHOUT_ROOT = (["endpoint", "status"], ["member", "list"], ["alarm", "list"])
"""These commands run in the member's own pod first. Whether they need root depends on etcd's patch release."""


def needs_client_pod(target: Target, arguments: list[str]) -> bool:
    """Whether this `etcdctl` command needs root's credentials, and only the client Pod has them."""
    return bool(target.client_secret) and arguments[:2] not in TRIED_WITHOUT_ROOT


@dataclass(frozen=True)
class TrialClient:
    """A running client Pod that lasts for one preflight, which has no record that could own the usual client Pod."""

    pod: str
    access: EtcdctlAccess


class ClientPod:
    """Creates the client Pod of a user cluster on demand, and runs commands in it."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._name = client_pod_name(tools.settings)

    async def execute(
        self, target: Target, command: list[str], arguments: list[str], *, seconds: float
    ) -> CommandResult:
        """Run `command` once the Pod is Ready. `arguments` are those of `etcdctl`, and show whether it is read-only.

        Raises `NotStarted` if the Pod cannot start, and `NotSent` if a retry may help or if a change has waited longer
        than `MAX_WAIT_SECONDS` for the Pod.
        """
        began = time.monotonic()
        try:
            await self._must_be_ready(target)
        except ReplacementError as error:
            is_permanent = isinstance(error, NotYet | Forbidden | Invalid)
            failure = error.failure.prefixed(f"etcdctl needs pod {self._name}")
            raise (NotStarted if is_permanent else NotSent)(failure) from error
        if not only_reads(arguments) and time.monotonic() - began > MAX_WAIT_SECONDS:
            raise NotSent(f"pod {self._name} had to start first; now the command can be sent")
        return await self._tools.cluster.execute(
            target.user_cluster, self._name, CONTAINER, command, seconds=seconds
        )

    async def started(self, target: Target) -> TrialClient:
        """Start the Pod if necessary, and return its name and access for an observation to use."""
        await self._must_be_ready(target)
        return TrialClient(self._name, access_in_client_pod(target, self._tools.settings))

    async def _must_be_ready(self, target: Target) -> None:
        pod = await self._find(target.user_cluster)
        if pod is not None and not (can_be_used(pod, target) and await self._has_usable_node(pod)):
            # The node may be dead. A deletion by force is safe, because no command in the Pod runs for long.
            await lifecycle.delete(self._tools, UNFENCED, pod, grace=0, seconds=GONE_SECONDS)
            pod = None
        if not has_started(pod):
            await lifecycle.until_started(self._tools, pod or await self._create(target), READY_SECONDS)

    async def _has_usable_node(self, pod: Pod) -> bool:
        """Whether the Pod is unscheduled, or its node is not known to have failed."""
        try:
            name = pod.node_name
            return not name or (await self._tools.cluster.get(NODE, name) or Node()).is_ready
        except Forbidden:
            return True

    async def _find(self, namespace: str) -> Pod | None:
        """Return the client Pod, or None; `NotYet` if a pod of that name was not created by replace-etcd."""
        pod = await self._tools.cluster.get(POD, self._name, namespace)
        if pod is not None and not is_owned_by_record(pod, self._tools.settings):
            raise NotYet(
                f"there is a pod {self._name} that replace-etcd did not create",
                remedies=[Remedy.of(f"delete pod {self._name}")],
            )
        return pod

    async def _create(self, target: Target) -> Pod:
        settings, cluster = self._tools.settings, self._tools.cluster
        record = await cluster.get(CONFIG_MAP, settings.record, target.user_cluster)
        if record is None:
            raise NotYet(f"there is no record (ConfigMap {settings.record}) that could own it")
        try:
            manifest = client_pod(target, settings, record)
            return await lifecycle.create(self._tools, UNFENCED, manifest, waits_for_quota=False)
        except Conflict:  # another command has created it at the same time
            if pod := await self._find(target.user_cluster):
                return pod
            raise

"""The commands that give pods a changed template, in an order that is safe with or without a quorum. No I/O."""

from collections.abc import Mapping

from replace_etcd.cluster import Object
from replace_etcd.etcd.etcdctl import etcdctl
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.models.commands import Command, EtcdctlInPod, ShellLine, in_sequence
from replace_etcd.observation.replica import BACK_OFF
from replace_etcd.observation.value import MemberEvidence, Observation

COMMAND_SECONDS = 600
ANSWER_SECONDS = 5
BY_CONSENSUS = ["alarm", "list"]
"""A request that only a member with a quorum answers, and that also works during an alarm."""


def why_not_deleted(member: MemberEvidence) -> str:
    """Return why the member's pod has to stay; empty if its data outlives the pod."""
    if any(claim["metadata"].get("deletionTimestamp") for claim in member.claims):
        return "its claim is being deleted"
    if not member.claims or (member.own_container and data_ends_with_pod(member.pod, member.container)):
        return "its data would be deleted with it"
    return ""


def restart_of_failed(member: MemberEvidence, namespace: str, *, has_quorum: bool) -> Command:
    """Return the deletion of a failed member's pod.

    A preStop hook may remove the member, or mark its data for deletion. Without a quorum that data may be the only
    copy, so the command waits until the container has ended: the kubelet runs no hook in such a container.
    """
    delete = kubectl.delete_pod(namespace, member.name)
    has_run = member.is_running or member.container_status.get("restartCount")
    if has_quorum or not (has_run and has_pre_stop_hook(member.pod)):
        return delete
    reason = f'{{.status.containerStatuses[?(@.name=="{member.container}")].state.waiting.reason}}'
    wait = ["wait", f"pod/{member.name}", f"--for=jsonpath={reason}={BACK_OFF}", "--timeout=10m"]
    return in_sequence(kubectl.kubectl(namespace, *wait), delete)


def has_pre_stop_hook(pod: Object | None) -> bool:
    """Whether a container of the pod, or of a pod template, has a preStop hook."""
    containers = pod["spec"].get("containers") or [] if pod else []
    return any("preStop" in (each.get("lifecycle") or {}) for each in containers)


def one_at_a_time(namespace: str, questions: Mapping[str, Command], *last: Command) -> ShellLine:
    """Return one line that restarts members which serve. It goes on when the member answers its question again."""
    commands: list[Command] = []
    for pod, answers in questions.items():
        commands.append(kubectl.delete_pod(namespace, pod))
        commands.append(until_it_succeeds(answers))
    return in_sequence(*commands, *last)


def until_it_succeeds(question: Command) -> ShellLine:
    """Return a line that repeats a read-only command until that command succeeds."""
    return ShellLine(parts=["until ", question, " >/dev/null 2>&1; do sleep 2; done"])


def is_ordered(stateful_set: Object) -> bool:
    """Whether the StatefulSet creates a pod only when the pods before it are Ready."""
    return bool(stateful_set["spec"].get("podManagementPolicy", "OrderedReady") == "OrderedReady")


def waits_in_order(observed: Observation) -> bool:
    """Whether the first pod alone never becomes Ready, so that the StatefulSet creates no other pod."""
    has_peers = len(observed.members) > 1
    return (
        has_peers
        and is_ordered(observed.stateful_set)
        and bool(probes.that_wait_for_quorum(observed.container))
    )


def in_pod(
    observed: Observation, pod: str, arguments: list[str], *, seconds: int = COMMAND_SECONDS
) -> EtcdctlInPod:
    """Return the command with which a person runs `etcdctl` in a pod."""
    access = observed.etcdctl
    assert access is not None  # noqa: S101 - the callers give no commands otherwise
    command = etcdctl(arguments, access, endpoint=access.endpoint_in(pod), seconds=seconds)
    return EtcdctlInPod(
        namespace=observed.namespace,
        pod=observed.learner_pods.get(pod, pod),
        container=observed.container["name"],
        words=command,
    )

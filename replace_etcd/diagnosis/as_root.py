"""Lets a person run `etcdctl` as root if the members' pods cannot log in, as in an image without a shell. No I/O.

The commands then run in a Pod like the one from which the preflight has asked. That Pod takes the credentials from
their Secret, so no password is on a command line.
"""

from collections.abc import Iterable

from replace_etcd.diagnosis import service
from replace_etcd.diagnosis.restarts import ANSWER_SECONDS, COMMAND_SECONDS, in_pod, until_it_succeeds
from replace_etcd.etcd.client_pod import TrialClient
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, etcdctl
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.pods.client_pod import CONTAINER
from replace_etcd.models.commands import EtcdctlInPod
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import Observation


def as_root(
    observed: Observation, pod: str, arguments: list[str], *, seconds: int = COMMAND_SECONDS
) -> EtcdctlInPod:
    """Return `etcdctl` for the member of this pod. Its remedy has to pass through `with_client_pod`."""
    if (client := observed.trial_client) is None:
        return in_pod(observed, pod, arguments, seconds=seconds)
    return _in_client_pod(observed.namespace, client, [pod], arguments, seconds)


def with_client_pod(observed: Observation, way_out: WayOut) -> WayOut:
    """Return the remedy between the creation and the deletion of the Pod, if the remedy needs that Pod."""
    if (client := observed.trial_client) is None or not way_out.commands:
        return way_out
    namespace, name = observed.namespace, _name(client)
    manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": client.spec}
    publishing = [service.correction(observed)] if service.hides_a_pod_now(observed) else []
    why = ", which has to wait until the Service names the pods that are not Ready" if publishing else ""
    # DNS remembers for a while that a name did not exist.
    all_answer = _in_client_pod(namespace, client, observed.statuses, ENDPOINT_STATUS, ANSWER_SECONDS)
    return WayOut.of(
        [*way_out.sentence_parts, f". The commands run as root in Pod {name}{why}"],
        *publishing,
        kubectl.create(namespace, manifest),
        kubectl.kubectl(namespace, "wait", f"pod/{name}", "--for=condition=ContainersReady", "--timeout=5m"),
        *([until_it_succeeds(all_answer)] if publishing else []),
        *(command for command in way_out.typed_commands if command not in publishing),
        kubectl.kubectl(namespace, "delete", "pod", name, "--now"),
        afterwards=way_out.afterwards_parts,
    )


def _in_client_pod(
    namespace: str, client: TrialClient, pods: Iterable[str], arguments: list[str], seconds: int
) -> EtcdctlInPod:
    endpoints = ",".join(map(client.access.endpoint_in, pods))
    words = etcdctl(arguments, client.access, endpoint=endpoints, seconds=seconds)
    return EtcdctlInPod(namespace=namespace, pod=_name(client), container=CONTAINER, words=words)


def _name(client: TrialClient) -> str:
    return f"{client.pod}-by-hand"

"""The manifest of the utility Pod; no I/O."""

import posixpath
from collections.abc import Sequence
from typing import Any

from replace_etcd.kubernetes.drill_pod import is_of_drill
from replace_etcd.kubernetes.objects import (
    Container,
    ContainerStatus,
    EnvVar,
    Object,
    Pod,
    SecurityContext,
    Volume,
)
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME
from replace_etcd.kubernetes.shapes.data_directory import reaches_data
from replace_etcd.kubernetes.shapes.etcdctl_access import PASSWORD_FILE, documented_access
from replace_etcd.models.recovery import Target
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.target import EtcdctlAccess, ReplacementTarget
from replace_etcd.settings import Settings

CONTAINER = "etcd-utility"
DATA = "/var/lib/etcd"
SCRATCH = "/snapshot"
STOPPED = f"{SCRATCH}/.utility/stopped"
"""The file that ends the work of the learner Pod's utility container: no wipe begins once it exists."""
CLIENT_VOLUME, CLIENT_DIRECTORY = "client", "/etc/replace-etcd/client"
RUN_LABEL = "replace-etcd/run"
LEFT_ALONE = {
    "cluster-autoscaler.kubernetes.io/safe-to-evict": "false",
    "karpenter.sh/do-not-disrupt": "true",
    "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
    "argocd.argoproj.io/sync-options": "Prune=false",
}
"""The annotations that keep autoscalers from evicting a Pod, and Argo CD from pruning a Pod with etcd's labels."""
# PID 1 of a container ignores SIGTERM unless it handles it: the vendor's Pod takes 32 s to end.
SLEEP_UNTIL_TERM = "trap 'exit 0' TERM; while :; do sleep 5 & wait $!; done"
NEVER = 2**31 - 1
"""The initial delay of a probe that only satisfies admission policies."""
SHELL_ANSWERS = {"exec": {"command": ["/bin/sh", "-c", ":"]}, "timeoutSeconds": 5}


def utility_pod_name(target: ReplacementTarget, settings: Settings) -> str:
    """Return the utility Pod's name as in the vendor's runbook: a prefix and the replica's ordinal."""
    return utility_name(settings, target.replica)


def utility_name(settings: Settings, replica: str) -> str:
    """Return the name of the replica's utility Pod."""
    return f"{settings.utility_name_prefix}-{replica.rpartition('-')[2]}"


def data_directory(target: ReplacementTarget) -> str:
    """Return the path of the data directory in the utility Pod, which mounts the root of the volume."""
    return DATA if target.data_path == "." else f"{DATA}/{target.data_path}"


def log_directory(target: ReplacementTarget) -> str:
    """Return the path of etcd's WAL directory in the utility Pod; empty if that directory is `member/wal`."""
    path = target.log_path or target.inner_log_path
    return posixpath.normpath(f"{DATA}/{path}") if path else ""


def mounts_data(target: ReplacementTarget) -> bool:
    """Whether the utility Pod mounts the failed member's data. Otherwise it serves only for the snapshot."""
    return target.data_volume.outlives_pod and not target.volume_to_leave


def uses_data(pod: Pod, target: ReplacementTarget) -> bool:
    """Whether the pod may use the directories that the wipe empties. A drill's Pod only lists them."""
    paths = [target.data_path, target.log_path]
    return not is_of_drill(pod) and reaches_data(pod, target.data_volume, paths, node=target.node)


def access_in_utility_pod(target: Target, settings: Settings) -> EtcdctlAccess:
    """Return the `etcdctl` options for a Pod of ours, which has no `ETCDCTL_*` variables to unset."""
    update: Object = {"clear": [], "already_set": [], "by_shell": False}
    if target.client_secret:
        update |= {"endpoint": target.client_endpoint, "logs_in_as_root": bool(target.client_password_key)}
        if not target.client_password_key:
            update |= {"cert": f"{CLIENT_DIRECTORY}/tls.crt", "key": f"{CLIENT_DIRECTORY}/tls.key"}
    return (target.etcdctl or documented_access(settings)).model_copy(update=update)


def credentials_of_client(target: Target) -> list[EnvVar]:
    """Return the variable that names the file with root's password, if `client_secret` has one."""
    file = f"{CLIENT_DIRECTORY}/{target.client_password_key}"
    return [EnvVar({"name": PASSWORD_FILE, "value": file})] if target.client_password_key else []


def utility_pod(
    target: ReplacementTarget,
    settings: Settings,
    run: str,
    generation: int,
    credentials: Sequence[EnvVar] = (),
) -> Pod:
    """Return the manifest of the Pod that mounts the failed member's volume on its node, which may be cordoned.

    If that volume is abandoned on a dead node, the Pod runs on a survivor's node and serves only for the snapshot.
    `credentials` are the environment variables with which `etcdctl` logs in.
    """
    container = {
        "name": CONTAINER,
        **common_container_fields(target, settings),
        "env": [*variables_of_guards(run), *(variable.json for variable in credentials)],
        "volumeMounts": [
            {"name": "data", "mountPath": DATA},
            *certificate_mounts(target, settings),
            {"name": "snapshot", "mountPath": SCRATCH},
        ],
    }
    spec = {
        "containers": [container],
        "volumes": [
            {"name": "data", **(target.data_volume.source if mounts_data(target) else {"emptyDir": {}})},
            *certificate_sources(target),
            {"name": "snapshot", "emptyDir": {}},
        ],
        # The runbook's second label names one user cluster, and a node may have pods of many.
        "nodeSelector": {HOSTNAME: target.node_hostname}
        if target.node_hostname and not target.utility_node
        else {},
        "affinity": node_affinity(target.utility_node or target.node),
        "tolerations": tolerations_of(target),
        **common_pod_fields(target),
    }
    labels = labels_of_run(run, generation)
    return pod_manifest(utility_pod_name(target, settings), target, settings, spec, labels=labels)


def variables_of_guards(run: str) -> list[Object]:
    """Return the variables by which a script recognises the Pod and the run that the script was meant for."""
    uid = {"name": "POD_UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}
    return [uid, {"name": "RUN_TOKEN", "value": run}]


def labels_of_run(run: str, generation: int) -> dict[str, str]:
    """Return the labels by which a retry recognises its own Pod."""
    return {RUN_LABEL: run, "replace-etcd/generation": str(generation)}


def has_source(volume: Volume, source: Object) -> bool:
    """Whether a Pod's volume has this source, apart from fields that are empty or that the API server has added."""
    return all(
        volume.json.get(kind, {}).get(key, "") == value
        for kind, fields in source.items()
        for key, value in fields.items()
    )


def pod_manifest(name: str, target: Target, settings: Settings, spec: Object, **metadata: Any) -> Pod:
    """Return the manifest of a Pod of ours. It is never Ready, so no budget counts it as a healthy member."""
    metadata |= {
        "name": name,
        "namespace": target.user_cluster,
        "labels": target.pod_labels | settings.pod_labels | metadata.get("labels", {}),
        "annotations": metadata.get("annotations", {}) | LEFT_ALONE | settings.pod_annotations,
    }
    gated = spec | {"readinessGates": [{"conditionType": "replace-etcd/never-ready"}]}
    return Pod({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": gated})


def has_started(pod: Pod | None) -> bool:
    """Whether all containers of a Pod of ours run, and its node reports that."""
    if pod is None or pod.is_terminating:
        return False
    return all(_has_started(container, pod.container(container.name)) for container in pod.containers)


def _has_started(container: Container, status: ContainerStatus) -> bool:
    """Whether our container, known by its unused probe, runs; or whether an injected container is ready."""
    is_ours = container.liveness_probe.initial_delay_seconds == NEVER
    return status.is_running if is_ours else status.is_ready


def unused_probes() -> Object:
    """Return probes that never run, for policies that require two different probes in every container."""
    return {
        "livenessProbe": {"exec": {"command": ["/bin/sh", "-c", "true"]}, "initialDelaySeconds": NEVER},
        "readinessProbe": SHELL_ANSWERS | {"initialDelaySeconds": NEVER},
    }


def common_pod_fields(target: Target) -> Object:
    """Return the spec fields that all our Pods share, so that they are admitted wherever etcd's pods are."""
    context = target.security_contexts.get("pod")
    return {
        **target.pod_fields,
        "imagePullSecrets": target.pull_secrets,
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": False,
        **({"securityContext": context} if context else {}),
    }


def common_container_fields(target: Target, settings: Settings) -> Object:
    """Return the container fields that all our Pods share. They run as etcd's user, to read and delete its files."""
    context = target.security_contexts.get("container", {})
    both = SecurityContext(target.security_contexts.get("pod", {}) | context)
    if target.image_user and both.user is None:
        context = context | {"runAsUser": target.image_user}
    return {
        "image": target.utility_image or settings.utility_image,
        "imagePullPolicy": "IfNotPresent",  # with the tag `latest`, the default would always need the registry
        "command": ["/bin/sh", "-c", SLEEP_UNTIL_TERM],
        **unused_probes(),
        "readinessProbe": SHELL_ANSWERS,  # so that the Pod becomes Ready
        **({"securityContext": context} if context else {}),
        **({"resources": target.resources} if target.resources else {}),
    }


def where_to_copy(image: str) -> Remedy:
    """Return the remedy for an image that cannot be pulled. GKE on-prem tags its image with the cluster's version."""
    registry = image.partition("/")[0]
    if not image.endswith("/etcd-util:latest"):
        copy = Remedy.of(
            f"copy {image} into a registry that the cluster can reach, if it cannot reach {registry}"
        )
        return copy.then("set REPLACE_ETCD_UTILITY_IMAGE to the copy")
    tagged = image.replace(":latest", ":VERSION")
    return Remedy.of(
        f"set REPLACE_ETCD_UTILITY_IMAGE to {tagged} of your cluster, if the tag latest does not exist"
    ).otherwise(
        f"if the cluster cannot reach {registry}, copy {image} into a registry that it can reach, and set"
        f" REPLACE_ETCD_UTILITY_IMAGE to the copy"
    )


def node_affinity(name: str) -> Object:
    """Return an affinity that selects the node by name, since the label `kubernetes.io/hostname` may not be unique."""
    field = {"key": "metadata.name", "operator": "In", "values": [name]}
    terms = {"nodeSelectorTerms": [{"matchFields": [field]}]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}


def tolerations_of(target: Target) -> list[Object]:
    """Return the vendor's tolerations and the failed pod's, so that the utility Pod can run on the same node."""
    for_a_while = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
    own: list[Object] = [
        {"key": "node.kubernetes.io/not-ready", **for_a_while},
        {"key": "node.kubernetes.io/unreachable", **for_a_while},
        {"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"},
    ]
    return own + [toleration for toleration in target.tolerations if toleration not in own]


def certificate_mounts(target: Target, settings: Settings) -> list[Object]:
    """Return the mounts for etcd's certificates, and for root's credentials if a separate Secret provides them."""
    mount = {"name": "certificates", "mountPath": settings.certificates_directory}
    documented = [mount] if target.certificates_secret else []
    own = [{"name": name, **volume["mount"]} for name, volume in _certificates(target).items()]
    of_root = [{"name": CLIENT_VOLUME, "mountPath": CLIENT_DIRECTORY, "readOnly": True}]
    return [*(own or documented), *(of_root if target.client_secret else [])]


def certificate_sources(target: Target) -> list[Object]:
    """Return the volumes for the mounts of `certificate_mounts`."""
    secret = {"secretName": target.certificates_secret, "defaultMode": 420}
    documented = [{"name": "certificates", "secret": secret}] if target.certificates_secret else []
    own = [{"name": name, **volume["source"]} for name, volume in _certificates(target).items()]
    of_root = [{"name": CLIENT_VOLUME, "secret": {"secretName": target.client_secret, "defaultMode": 420}}]
    return [*(own or documented), *(of_root if target.client_secret else [])]


def _certificates(target: Target) -> dict[str, Object]:
    """Return the etcd container's certificate volumes, keyed by their names in the utility Pod."""
    volumes = enumerate(target.certificate_volumes)
    return {f"certificates-{number}" if number else "certificates": volume for number, volume in volumes}

"""The image trial Pod, which tests whether a node can start the containers of etcd's pod template; no I/O.

The Pod has the template's images, variables, Secrets and ConfigMaps, but no claim, and none of the template's labels or
commands. So no Service sends requests to the Pod, and it never starts a member.
"""

import posixpath
from collections.abc import Iterator

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.pods.new_pod import all_containers
from replace_etcd.kubernetes.pods.trial_pod import LABEL, LIFE_SECONDS, NOT_CREATED, NOT_PULLED
from replace_etcd.kubernetes.pods.utility_pod import pod_manifest

NO_PROGRAM = "/replace-etcd-runs-nothing"
"""A nonexistent command for unknown images: it fails only after the image is pulled and the container is created."""
NOT_RUN = ("StartError", "ContainerCannotRun", "ContainerStatusUnknown")
_START_FAILURES = (
    *NOT_PULLED,
    *NOT_CREATED,
    "RunContainerError",
    "ImageInspectError",
    "SignatureValidationFailed",
)
_COPIED_POD_FIELDS = (
    "serviceAccountName",
    "imagePullSecrets",
    "securityContext",
    "runtimeClassName",
    "tolerations",
    "os",
)
_COPIED_CONTAINER_FIELDS = (
    "name",
    "image",
    "imagePullPolicy",
    "env",
    "envFrom",
    "securityContext",
    "resources",
)
_WITHOUT_DATA = {"secret", "configMap", "projected", "downwardAPI"}


def unproved_images(pod: Object, old: Object, node: str) -> dict[str, str]:
    """Return the containers that need a trial, each with the reason why the old pod does not prove that it starts."""
    had = {each["name"]: each.get("image") for each in all_containers(old["spec"])}
    statuses, found = _statuses(old), {}
    for container in all_containers(pod["spec"]):
        name, image = container["name"], container["image"]
        if old["spec"].get("nodeName") != node or had.get(name) != image or not _has_run(statuses.get(name)):
            found[name] = f"the old pod does not show that {image} runs on {node}"
        elif container.get("imagePullPolicy") == "Always":
            found[name] = f"{image} is pulled for each start"
    return found


def _has_run(status: Object | None) -> bool:
    state, last = (status or {}).get("state") or {}, (status or {}).get("lastState") or {}
    if (state.get("waiting") or {}).get("reason") in _START_FAILURES:
        return False
    ended = state.get("terminated") or last.get("terminated")
    return "running" in state or (ended is not None and ended.get("reason") not in NOT_RUN)


def _statuses(pod: Object) -> dict[str, Object]:
    status = pod.get("status") or {}
    both = [*(status.get("initContainerStatuses") or []), *(status.get("containerStatuses") or [])]
    return {each["name"]: each for each in both}


def image_trial(pod: Object, *, name: str, etcd: str, node: str, owner: Object) -> Object:
    """Return the manifest of the image trial Pod for the new `pod`; init containers become regular containers.

    `etcd` is the name of the container that runs etcd.
    """
    spec = pod["spec"]
    volumes = [volume for volume in spec["volumes"] if not _WITHOUT_DATA.isdisjoint(volume)]
    kept = {volume["name"] for volume in volumes}
    containers = [
        {
            **{field: each[field] for field in _COPIED_CONTAINER_FIELDS if field in each},
            "command": _version_command(each) if each["name"] == etcd else [NO_PROGRAM],
            "volumeMounts": [mount for mount in each.get("volumeMounts") or [] if mount["name"] in kept],
            "terminationMessagePolicy": "FallbackToLogsOnError",
        }
        for each in all_containers(spec)
    ]
    trial = {
        **{field: spec[field] for field in _COPIED_POD_FIELDS if field in spec},
        "nodeName": node,  # another replacement may have cordoned the node
        "containers": containers,
        "volumes": volumes,
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "activeDeadlineSeconds": LIFE_SECONDS,
    }
    namespace = pod["metadata"]["namespace"]
    return pod_manifest(name, namespace, trial, labels={LABEL: "template"}, ownerReferences=[owner])


def _version_command(container: Object) -> list[str]:
    """Return `etcd --version` if the container runs etcd directly, and otherwise `etcdctl version`."""
    program = (container.get("command") or [""])[0]
    return [program, "--version"] if posixpath.basename(program) == "etcd" else ["etcdctl", "version"]


def without_requests(trial: Object) -> Object:
    """Return the trial Pod with resource requests of zero, so that it fits on the node beside the old pod."""
    containers = []
    for each in trial["spec"]["containers"]:
        resources = each.get("resources") or {}
        stated = {*(resources.get("requests") or {}), *(resources.get("limits") or {})}
        zero = dict.fromkeys(stated & {"cpu", "memory", "ephemeral-storage"}, "0")
        requests = {**(resources.get("requests") or {}), **zero}
        containers.append({**each, "resources": {**resources, "requests": requests}})
    return {**trial, "spec": {**trial["spec"], "containers": containers}}


def has_result(trial: Object | None) -> bool:
    """Whether every container of the trial has ended or cannot start, or the kubelet has rejected the Pod."""
    if trial is None or (trial.get("status") or {}).get("phase") == "Failed":
        return True
    return all(_result(trial, each["name"]) for each in _own_containers(trial))


def failures(trial: Object) -> Iterator[str]:
    """Yield Kubernetes' reason for each container of the trial Pod that could not start."""
    status = trial.get("status") or {}
    if status.get("phase") == "Failed" and status.get("reason"):
        yield f"the kubelet rejects the pod: {status['reason']}: {status.get('message', '')}"
        return
    for container in _own_containers(trial):
        result = _result(trial, container["name"])
        message = str(result.get("message") or "").strip()[-300:]
        is_expected = container["command"] == [NO_PROGRAM] and ("exitCode" in result or NO_PROGRAM in message)
        if result.get("exitCode") != 0 and not is_expected:
            detail = message or f"exit code {result.get('exitCode')}"
            yield f"container {container['name']} ({container['image']}): {result.get('reason', 'no status')}: {detail}"


def _own_containers(trial: Object) -> list[Object]:
    """Return the containers of the trial, without those that a webhook has added."""
    containers = trial["spec"]["containers"]
    return [
        each
        for each in containers
        if (each.get("command") or [""])[-1] in (NO_PROGRAM, "--version", "version")
    ]


def _result(trial: Object, container: str) -> Object:
    state = _statuses(trial).get(container, {}).get("state") or {}
    waiting: Object = state.get("waiting") or {}
    return waiting if waiting.get("reason") in _START_FAILURES else state.get("terminated") or {}

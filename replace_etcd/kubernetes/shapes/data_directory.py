"""Finds the volume that has etcd's data directory, and the directories of the data and the WAL on it; no I/O."""

import posixpath
from dataclasses import dataclass

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.known_shapes import data_directory
from replace_etcd.kubernetes.shapes.pod_template import (
    NotFound,
    container_in,
    expand,
    is_outside,
    option,
    uses_claim,
)
from replace_etcd.models.data_volume import Claim, DataVolume, EmptyDir, HostPath


class LogElsewhere(NotFound):
    """The WAL directory is not on the same volume as the data directory."""


@dataclass(frozen=True)
class DataLocation:
    """Where a member's data is."""

    volume: DataVolume
    mount: Object
    """The etcd container's mount of the volume."""
    data_path: str
    """The data directory as a path below the root of the volume, `.` for the root itself."""
    log_path: str
    """`--wal-dir` as a path below the root of the volume; empty if the WAL is in the data directory."""
    inner_log_path: str = ""
    """That path if the WAL is in the data directory, but not at its default place."""


def locate_data(pod: Object, container_name: str) -> DataLocation:
    """Return where the data of the pod's etcd is; raise `NotFound` with the reason if it cannot be replaced there.

    The error is `LogElsewhere` if the WAL is on another volume: the wipe would miss it, and a new member does not start
    with the WAL of an earlier member.
    """
    container = container_in(pod["spec"], container_name)
    directory = data_directory_in_container(pod, container_name)
    mount = _mount_of(container, directory)
    if mount is None:
        raise NotFound(
            f"--data-dir {directory} is on no volume, so every restart of the container deletes the data: a new member"
            " would then rejoin under its ID, without the writes that it has acknowledged"
        )
    volume = _volume_of(pod, mount, directory)
    data_path = _path_on_volume(pod, container, mount, directory)
    log_path = _log_path(pod, container, mount, volume)
    if log_path and is_outside(log_path, data_path):
        return DataLocation(volume, mount, data_path, log_path)
    is_default = log_path == posixpath.normpath(f"{data_path}/member/wal")
    return DataLocation(volume, mount, data_path, "", "" if is_default else log_path)


def must_be_of_one_replica(stateful_set: Object, location: DataLocation) -> None:
    """Raise `NotFound` if the data is on a claim that the pod template names, which all replicas then share."""
    spec, name = stateful_set["spec"], location.mount["name"]
    templates = [each["metadata"]["name"] for each in spec.get("volumeClaimTemplates") or []]
    volume = location.volume
    if isinstance(volume, Claim) and name not in templates and uses_claim(spec["template"], volume.name):
        raise NotFound(
            f"all replicas share claim {volume}, so the utility Pod would mount the survivors' data, too"
        )


def data_ends_with_pod(pod: Object | None, container_name: str) -> bool:
    """Whether the data is known to be deleted with the pod, so that a replacement cannot keep it."""
    try:
        return pod is not None and not locate_data(pod, container_name).volume.outlives_pod
    except NotFound:
        return False


def data_directory_in_container(pod: Object, container_name: str) -> str:
    """Return the data directory's path in the etcd container; raise `NotFound` if the spec does not determine it."""
    container = container_in(pod["spec"], container_name)
    return _absolute(pod, container, data_directory(container), "--data-dir")


def reaches_data(pod: Object, volume: DataVolume, paths: list[str], *, node: str) -> bool:
    """Whether the pod may use one of these directories of the volume, which is mounted on `node`.

    A pod that mounts a parent directory of the node counts only if the data directory of its own etcd overlaps: members
    may share a hostPath with a directory each, and monitoring agents mount the node's root.
    """
    if isinstance(volume, Claim):
        return uses_claim(pod, volume.name)
    if not isinstance(volume, HostPath) or pod["spec"].get("nodeName") != node:
        return False
    ours = [posixpath.normpath(posixpath.join(volume.path, path)) for path in paths if path]
    mounted, of_etcd = _directories_of_node(pod)
    return any(not is_outside(each, own) for own in ours for each in (*mounted, *of_etcd)) or any(
        not is_outside(own, each) for own in ours for each in of_etcd
    )


def _directories_of_node(pod: Object) -> tuple[list[str], list[str]]:
    """Return the node's directories that the pod mounts, and those in which an etcd of the pod keeps data.

    A path with an unknown variable is cut off before that variable, so that it covers every possible value.
    """
    spec = pod["spec"]
    of_node = [each for each in spec.get("volumes") or [] if "hostPath" in each]
    roots = {each["name"]: each["hostPath"]["path"] for each in of_node}
    mounted, of_etcd = [], []
    for container in (*(spec.get("initContainers") or []), *spec["containers"]) if roots else ():
        named = filter(None, (data_directory(container), option(container, "wal-dir")))
        directories = [posixpath.normpath(_expanded(pod, container, each)) for each in named]
        for mount in container.get("volumeMounts") or []:
            if mount["name"] in roots:
                mounted.append(_on_node(pod, container, mount, roots[mount["name"]], mount["mountPath"]))
        for directory in (each for each in directories if each.startswith("/")):
            if (inner := _mount_of(container, directory)) and inner["name"] in roots:
                of_etcd.append(_on_node(pod, container, inner, roots[inner["name"]], directory))
    return mounted, of_etcd


def _on_node(pod: Object, container: Object, mount: Object, root: str, directory: str) -> str:
    below = posixpath.relpath(directory, mount["mountPath"])
    known, variable, _ = posixpath.join(root, _sub_path(pod, container, mount), below).partition("$")
    return posixpath.normpath(posixpath.dirname(known) if variable else known)


def _mount_of(container: Object, directory: str) -> Object | None:
    """Return the innermost mount that contains the directory."""
    mounts: list[Object] = container.get("volumeMounts") or []
    around = [mount for mount in mounts if not is_outside(directory, mount["mountPath"])]
    return max(around, key=lambda each: len(posixpath.normpath(each["mountPath"])), default=None)


def _volume_of(pod: Object, mount: Object, directory: str) -> DataVolume:
    name = mount["name"]
    volume: Object = next((each for each in pod["spec"].get("volumes") or [] if each["name"] == name), {})
    if claim := volume.get("persistentVolumeClaim"):
        return Claim(name=claim["claimName"])
    if host := volume.get("hostPath"):
        return HostPath(path=posixpath.normpath(host["path"]), type=host.get("type") or "")
    if (empty := volume.get("emptyDir")) is not None:
        in_memory = empty.get("medium") == "Memory"
        return EmptyDir(name=name, in_memory=in_memory, size_limit=str(empty.get("sizeLimit") or ""))
    where = f"--data-dir {directory} is on volume {name}"
    if "ephemeral" in volume:
        raise NotFound(
            f"{where}, a generic ephemeral volume: only the deletion of the pod would show whether the next pod gets"
            " a volume, and whether that volume is empty"
        )
    kind = next((key for key in volume if key != "name"), None)
    if kind is None:
        raise NotFound(f"{where}, which the pod does not have")
    raise NotFound(
        f"{where} of the type {kind}, of which it is not known which other pods have the same files"
    )


def _log_path(pod: Object, container: Object, of_data: Object, volume: DataVolume) -> str:
    value = option(container, "wal-dir")
    if not value:
        return ""
    try:
        directory = _absolute(pod, container, value, "--wal-dir")
        mount = _mount_of(container, directory)
        if mount is not None and mount["name"] == of_data["name"]:
            return _path_on_volume(pod, container, mount, directory)
    except NotFound as error:
        raise LogElsewhere(str(error)) from error
    raise LogElsewhere(f"--wal-dir {directory} is not on the volume of the data directory, {volume}")


def _path_on_volume(pod: Object, container: Object, mount: Object, directory: str) -> str:
    path = _sub_path(pod, container, mount)
    if "$" in path:
        raise NotFound(f"subPathExpr {path!r} of the mount {mount['mountPath']} has an unknown variable")
    return posixpath.normpath(posixpath.join(path, posixpath.relpath(directory, mount["mountPath"])))


def _absolute(pod: Object, container: Object, value: str | None, name: str) -> str:
    """Return the directory with its variables expanded; raise `NotFound` if it is relative or has unknown variables."""
    path = _expanded(pod, container, value or "")
    if not path.startswith("/") or "$" in path:
        raise NotFound(f"{name} of container {container['name']} is {value!r}, which is not an absolute path")
    return posixpath.normpath(path)


def _sub_path(pod: Object, container: Object, mount: Object) -> str:
    if expression := mount.get("subPathExpr"):
        return _expanded(pod, container, expression)
    return str(mount.get("subPath") or ".")


def _expanded(pod: Object, container: Object, text: str) -> str:
    metadata = pod.get("metadata") or {}
    return expand(text, container, metadata.get("name", ""), metadata.get("namespace", ""))

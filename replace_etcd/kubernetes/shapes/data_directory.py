"""Locates etcd's data directory, and a separate WAL directory, on the volume of its pod; no I/O."""

import posixpath

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.known_shapes import data_directory
from replace_etcd.kubernetes.shapes.pod_template import NotFound, container_index, expand, option


class LogElsewhere(NotFound):
    """The WAL directory is not on the same claim as the data directory."""


def data_path(pod: Object, container_name: str, claim: str) -> str:
    """Return the data directory as a path below the root of the claim's volume, `.` for the root itself.

    Raises `NotFound` if the directory is not on the claim: it will be wiped, and only the failed member's volume may be
    wiped.
    """
    return _path_on_claim(pod, container_name, claim, "data-dir")


def data_directory_in_container(pod: Object, container_name: str) -> str:
    """Return the data directory's path in the etcd container; raise `NotFound` if the spec does not determine it."""
    container = pod["spec"]["containers"][container_index(pod["spec"], container_name)]
    return _absolute(pod, container, data_directory(container), "--data-dir")


def log_path(pod: Object, container_name: str, claim: str) -> str:
    """Return `--wal-dir` as a path below the root of the claim's volume; empty if it is in the data directory.

    Raises `LogElsewhere` if it is not on the claim: the wipe would miss it, and a new member does not start with the
    WAL of an earlier member.
    """
    spec = pod["spec"]
    if not option(spec["containers"][container_index(spec, container_name)], "wal-dir"):
        return ""
    try:
        path = _path_on_claim(pod, container_name, claim, "wal-dir")
    except NotFound as error:
        raise LogElsewhere(str(error)) from error
    return path if _is_outside(path, data_path(pod, container_name, claim)) else ""


def _path_on_claim(pod: Object, container_name: str, claim: str, name: str) -> str:
    spec = pod["spec"]
    container = spec["containers"][container_index(spec, container_name)]
    value = data_directory(container) if name == "data-dir" else option(container, name)
    directory = _absolute(pod, container, value, f"--{name}")
    volumes = {
        v["name"] for v in spec["volumes"] if v.get("persistentVolumeClaim", {}).get("claimName") == claim
    }
    mounts = [
        mount
        for mount in container.get("volumeMounts") or []
        if not _is_outside(directory, mount["mountPath"])
    ]
    mount = max(mounts, key=lambda each: len(posixpath.normpath(each["mountPath"])), default=None)
    if mount is None or mount["name"] not in volumes:
        raise NotFound(f"--{name} {directory} is not on the claim {claim}")
    below = posixpath.relpath(directory, mount["mountPath"])
    return posixpath.normpath(posixpath.join(_sub_path(pod, container, mount), below))


def _absolute(pod: Object, container: Object, value: str | None, name: str) -> str:
    """Return the directory with its variables expanded; raise `NotFound` if it is relative or has unknown variables."""
    path = _expanded(pod, container, value or "")
    if not path.startswith("/") or "$" in path:
        raise NotFound(f"{name} of container {container['name']} is {value!r}, which is not an absolute path")
    return posixpath.normpath(path)


def _sub_path(pod: Object, container: Object, mount: Object) -> str:
    value = mount.get("subPathExpr") or mount.get("subPath") or "."
    path = _expanded(pod, container, value) if "subPathExpr" in mount else str(value)
    if "$" in path:
        raise NotFound(f"subPathExpr {value!r} of the mount {mount['mountPath']} has an unknown variable")
    return path


def _expanded(pod: Object, container: Object, text: str) -> str:
    metadata = pod.get("metadata") or {}
    return expand(text, container, metadata.get("name", ""), metadata.get("namespace", ""))


def _is_outside(path: str, directory: str) -> bool:
    return posixpath.relpath(path, posixpath.normpath(directory)).startswith("..")

"""Finds the volumes with the TLS files that `etcdctl` needs, as the etcd container mounts them; no I/O.

The utility Pod mounts these volumes at the same paths, so that the same `etcdctl` options work there.
"""

import posixpath
from collections.abc import Iterable
from typing import NamedTuple

from replace_etcd.kubernetes.objects import Container, Object, PodTemplate, Volume, VolumeMount
from replace_etcd.kubernetes.shapes.pod_template import mount_of_file
from replace_etcd.models.target import EtcdctlAccess

SOURCES = ("secret", "configMap", "projected")
MOUNT_FIELDS = ("mountPath", "subPath", "readOnly")


def certificate_volumes(
    pod: PodTemplate, container: Container, access: EtcdctlAccess, others: Iterable[str] = ()
) -> list[Object]:
    """Return each Secret, ConfigMap or projected volume that holds one of the files, with its mount.

    The files are the TLS files of `etcdctl`, and `others` that the utility Pod has to read. Files on other kinds of
    volume are ignored.
    """
    volumes = {volume.name: volume for volume in pod.volumes}
    found: dict[str, Object] = {}
    for file in (access.cacert, access.cert, access.key, *others):
        if not file or (mount := mount_of_file(container, file)) is None:
            continue
        if source := volumes.get(mount.name, Volume()).only(*SOURCES):
            found[mount.path] = {"source": source, "mount": mount.only(*MOUNT_FIELDS)}
    return list(found.values())


def secrets_of(volumes: list[Object]) -> list[str]:
    """Return the names of the Secrets among these volumes."""
    return [source.secret.name for source in _sources(volumes) if source.secret]


def projected_secrets_of(volumes: list[Object]) -> list[str]:
    """Return the names of the Secrets that the projected volumes among these volumes combine."""
    projections = [projection for source in _sources(volumes) for projection in source.projections]
    return [projection.secret.name for projection in projections if projection.secret]


def are_same_for_all_pods(volumes: list[Object]) -> bool:
    """Whether there is at least one volume, and every pod gets the same files from them."""
    projections = [projection for source in _sources(volumes) for projection in source.projections]
    return bool(volumes) and all(projection.is_same_for_all_pods for projection in projections)


def _sources(volumes: list[Object]) -> list[Volume]:
    return [Volume(volume["source"]) for volume in volumes]


class SecretKey(NamedTuple):
    """The key of a Secret that a container sees as a file."""

    secret: str
    key: str
    by_sub_path: bool
    """The kubelet never updates a file that is mounted by `subPath`."""


def secret_key_of(template: PodTemplate, container: Container, file: str) -> SecretKey | None:
    """Return the Secret and the key from which a file comes; None if the manifest does not show a single Secret."""
    found = certificate_volumes(template, container, EtcdctlAccess(endpoint=""), [file])
    if not found:
        return None
    source = Volume(found[0]["source"])
    mount = VolumeMount(found[0]["mount"])
    path = posixpath.normpath(posixpath.join(mount.sub_path, posixpath.relpath(file, mount.path)))
    projected = [projection.secret for projection in source.projections]
    secrets = [secret for secret in (source.secret, *projected) if secret]
    listed = [(secret, item.key) for secret in secrets for item in secret.files if item.path == path]
    unlisted = [(secret, path) for secret in secrets if not secret.files]
    is_issued = any(path in projection.issued_files for projection in source.projections)
    candidates = [] if is_issued else listed or unlisted
    if len(candidates) != 1:
        return None
    secret, key = candidates[0]
    return SecretKey(secret.name, key, bool(mount.sub_path))

"""Finds the volumes with the TLS files that `etcdctl` needs, as the etcd container mounts them; no I/O.

The utility Pod mounts these volumes at the same paths, so that the same `etcdctl` options work there.
"""

import posixpath
from collections.abc import Iterable
from typing import NamedTuple

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.pod_template import mount_of_file
from replace_etcd.models.target import EtcdctlAccess

SOURCES = ("secret", "configMap", "projected")
MOUNT_FIELDS = ("mountPath", "subPath", "readOnly")


def certificate_volumes(
    pod: Object, container: Object, access: EtcdctlAccess, others: Iterable[str] = ()
) -> list[Object]:
    """Return each Secret, ConfigMap or projected volume that holds one of the files, with its mount.

    The files are the TLS files of `etcdctl`, and `others` that the utility Pod has to read. Files on other kinds of
    volume are ignored.
    """
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes") or []}
    found: dict[str, Object] = {}
    for file in (access.cacert, access.cert, access.key, *others):
        if not file or (mount := mount_of_file(container, file)) is None:
            continue
        volume = volumes.get(mount["name"], {})
        source = {kind: volume[kind] for kind in SOURCES if kind in volume}
        if source:
            kept = {name: mount[name] for name in MOUNT_FIELDS if name in mount}
            found[mount["mountPath"]] = {"source": source, "mount": kept}
    return list(found.values())


def secrets_of(volumes: list[Object]) -> list[str]:
    """Return the names of the Secrets among these volumes."""
    return [volume["source"]["secret"]["secretName"] for volume in volumes if "secret" in volume["source"]]


def projected_secrets_of(volumes: list[Object]) -> list[str]:
    """Return the names of the Secrets that the projected volumes among these volumes combine."""
    projected = [volume["source"].get("projected", {}) for volume in volumes]
    sources = [source for each in projected for source in each.get("sources", [])]
    return [source["secret"]["name"] for source in sources if "secret" in source]


class SecretKey(NamedTuple):
    """The key of a Secret that a container sees as a file."""

    secret: str
    key: str
    by_sub_path: bool
    """The kubelet never updates a file that is mounted by `subPath`."""


def secret_key_of(pod_spec: Object, container: Object, file: str) -> SecretKey | None:
    """Return the Secret and the key from which a file comes; None if the manifest does not show a single Secret."""
    found = certificate_volumes({"spec": pod_spec}, container, EtcdctlAccess(endpoint=""), [file])
    if not found:
        return None
    source, mount = found[0]["source"], found[0]["mount"]
    path = posixpath.normpath(
        posixpath.join(mount.get("subPath", ""), posixpath.relpath(file, mount["mountPath"]))
    )
    sources = (source, *source.get("projected", {}).get("sources", []))
    secrets = [each["secret"] for each in sources if "secret" in each]
    listed = [
        (each, item["key"]) for each in secrets for item in each.get("items") or [] if item["path"] == path
    ]
    candidates = listed or [(each, path) for each in secrets if not each.get("items")]
    if len(candidates) != 1:
        return None
    secret, key = candidates[0]
    return SecretKey(secret.get("secretName") or secret["name"], key, "subPath" in mount)

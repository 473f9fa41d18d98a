"""The volumes with the files that `etcdctl` needs, as the etcd container mounts them; pure.

The utility Pod mounts them at the same paths, so that the files have the same names there.
"""

import posixpath
from collections.abc import Iterable

from replace_etcd.cluster import Object
from replace_etcd.models.plan import EtcdctlAccess

SOURCES = ("secret", "configMap", "projected")
MOUNT_FIELDS = ("mountPath", "subPath", "readOnly")


def certificate_volumes(
    pod: Object, container: Object, access: EtcdctlAccess, others: Iterable[str] = ()
) -> list[Object]:
    """Return each volume that has one of the files, with its mount; a file on any other kind of volume is left out.

    The files are those of `etcdctl`, and `others` that the utility Pod is to read.
    """
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes") or []}
    found: dict[str, Object] = {}
    for file in (access.cacert, access.cert, access.key, *others):
        mounts = [
            mount
            for mount in container.get("volumeMounts") or []
            if file and not posixpath.relpath(file, mount["mountPath"]).startswith("..")
        ]
        if not mounts:
            continue
        mount = max(mounts, key=lambda each: len(each["mountPath"]))
        volume = volumes.get(mount["name"], {})
        source = {kind: volume[kind] for kind in SOURCES if kind in volume}
        if source:
            kept = {name: mount[name] for name in MOUNT_FIELDS if name in mount}
            found[mount["mountPath"]] = {"source": source, "mount": kept}
    return list(found.values())


def secrets_of(volumes: list[Object]) -> list[str]:
    """Return the names of the Secrets among these volumes."""
    return [volume["source"]["secret"]["secretName"] for volume in volumes if "secret" in volume["source"]]

"""Finds where etcd's container gets its TLS files and root's password, so that a Pod of ours gets the same; no I/O.

The utility Pod mounts these volumes at the same paths, so that the same `etcdctl` options work there.
"""

import posixpath
import re
from collections.abc import Iterable
from typing import NamedTuple

from replace_etcd.kubernetes.objects import (
    Container,
    EnvSource,
    EnvVar,
    Object,
    PodTemplate,
    Volume,
)
from replace_etcd.kubernetes.shapes.etcdctl_access import (
    CREDENTIALS,
    ROOT_PASSWORD,
    credentials_of,
    password_file,
)
from replace_etcd.kubernetes.shapes.pod_template import mount_of_file
from replace_etcd.models.target import EtcdctlAccess

SOURCES = ("secret", "configMap", "projected")
MOUNT_FIELDS = ("mountPath", "subPath", "readOnly")
_REFERENCE = re.compile(r"\$\((\w+)\)")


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


def secret_key_of(template: PodTemplate, container: Container, file: str) -> SecretKey | None:
    """Return the Secret and the key from which a file comes; None if the manifest does not show a single key."""
    mount = mount_of_file(container, file)
    if mount is None or mount.sub_path_expression:  # with subPathExpr, each pod may get another key
        return None
    source = template.volume(mount.name)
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
    return SecretKey(secret.name, key)


def login_variables(container: Container) -> list[EnvVar]:
    """Return the variables with which `etcdctl` logs in."""
    return variables_named(container, *CREDENTIALS, *ROOT_PASSWORD)


def variables_named(container: Container, *wanted: str) -> list[EnvVar]:
    """Return these variables of a container, and the variables that their values refer to.

    The keys of a Secret are not known, so each `envFrom` becomes an optional reference for each name. As in the
    container, a later entry wins.
    """
    own = container.env
    names = {*wanted}
    for variable in reversed(own):  # a value can refer only to earlier variables
        if variable.name in names:
            names.update(_REFERENCE.findall(variable.value or ""))
    inherited = [variable for source in container.env_from for variable in _by_key(source, sorted(names))]
    return [*inherited, *(variable for variable in own if variable.name in names)]


def _by_key(source: EnvSource, names: list[str]) -> list[EnvVar]:
    prefix = source.prefix
    keys = {name: name.removeprefix(prefix) for name in names if name.startswith(prefix) and name != prefix}
    return [
        EnvVar({"name": name, "valueFrom": {by_key: {"name": reference.name, "key": key, "optional": True}}})
        for by_key, reference in (("secretKeyRef", source.secret), ("configMapKeyRef", source.config_map))
        if reference
        for name, key in keys.items()
    ]


def may_have_password(container: Container) -> bool:
    """Whether the container has a variable for a login, or takes its variables from a Secret."""
    return bool(credentials_of(container) or inherited_secrets(container))


def inherited_secrets(container: Container) -> list[str]:
    """Return the Secrets of which every key is a variable of the container."""
    return [source.secret.name for source in container.env_from if source.secret]


def secret_with_password(template: PodTemplate, container: Container) -> str:
    """Return NAME/KEY of the Secret from which the container takes root's password; empty if none is certain."""
    if (file := password_file(container)) and (mounted := secret_key_of(template, container, file)):
        return f"{mounted.secret}/{mounted.key}"
    references = [
        variable.secret_key for variable in credentials_of(container) if variable.name in ROOT_PASSWORD
    ]
    return next((f"{reference.name}/{reference.key}" for reference in references if reference), "")


def password_source(template: PodTemplate, container: Container) -> str:
    """Return the source of the container's password for a message, such as "Secret etcd"."""
    references = [variable.secret_key for variable in login_variables(container) if variable.secret_key]
    named = [reference.name for reference in references if not reference.is_optional]
    if (file := password_file(container)) and (mounted := secret_key_of(template, container, file)):
        named.append(mounted.secret)
    secrets = dict.fromkeys(named or [reference.name for reference in references])
    return f"Secret {' or '.join(secrets)}" if secrets else "the pod template"

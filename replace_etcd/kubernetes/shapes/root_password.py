"""Finds where etcd's container gets root's password from, so that a Pod of ours gets the same password; no I/O."""

import re

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.certificate_volumes import secret_key_of
from replace_etcd.kubernetes.shapes.etcdctl_access import (
    CREDENTIALS,
    ROOT_PASSWORD,
    credentials_of,
    password_file,
)

_REFERENCE = re.compile(r"\$\((\w+)\)")
_BY_KEY = {"secretRef": "secretKeyRef", "configMapRef": "configMapKeyRef"}


def login_variables(container: Object) -> list[Object]:
    """Return the variables with which `etcdctl` logs in."""
    return variables_named(container, *CREDENTIALS, *ROOT_PASSWORD)


def variables_named(container: Object, *wanted: str) -> list[Object]:
    """Return these variables of a container, and the variables that their values refer to.

    The keys of a Secret are not known, so each `envFrom` becomes an optional reference for each name. As in the
    container, a later entry wins.
    """
    own = container.get("env") or []
    names = {*wanted}
    for variable in reversed(own):  # a value can refer only to earlier variables
        if variable["name"] in names:
            names.update(_REFERENCE.findall(variable.get("value", "")))
    inherited = [each for source in container.get("envFrom") or [] for each in _by_key(source, sorted(names))]
    return [*inherited, *(each for each in own if each["name"] in names)]


def _by_key(source: Object, names: list[str]) -> list[Object]:
    prefix = source.get("prefix", "")
    keys = {name: name.removeprefix(prefix) for name in names if name.startswith(prefix) and name != prefix}
    return [
        {"name": name, "valueFrom": {by_key: {"name": source[kind]["name"], "key": key, "optional": True}}}
        for kind, by_key in _BY_KEY.items()
        if kind in source
        for name, key in keys.items()
    ]


def may_have_password(container: Object) -> bool:
    """Whether the container has a variable for a login, or takes its variables from a Secret."""
    return bool(credentials_of(container) or inherited_secrets(container))


def inherited_secrets(container: Object) -> list[str]:
    """Return the Secrets of which every key is a variable of the container."""
    return [each["secretRef"]["name"] for each in container.get("envFrom") or [] if "secretRef" in each]


def secret_with_password(pod_spec: Object, container: Object) -> str:
    """Return NAME/KEY of the Secret from which the container takes root's password; empty if none is certain."""
    if (file := password_file(container)) and (mounted := secret_key_of(pod_spec, container, file)):
        return f"{mounted.secret}/{mounted.key}"
    own = [each for each in credentials_of(container) if each["name"] in ROOT_PASSWORD]
    references = filter(None, ((each.get("valueFrom") or {}).get("secretKeyRef") for each in own))
    return next((f"{each['name']}/{each['key']}" for each in references), "")


def password_source(pod_spec: Object, container: Object) -> str:
    """Name what has the container's password, such as "Secret etcd"."""
    references = [(each.get("valueFrom") or {}).get("secretKeyRef") for each in login_variables(container)]
    named = [each["name"] for each in references if each and not each.get("optional")]
    if (file := password_file(container)) and (mounted := secret_key_of(pod_spec, container, file)):
        named.append(mounted.secret)
    secrets = dict.fromkeys(named or [each["name"] for each in references if each])
    return f"Secret {' or '.join(secrets)}" if secrets else "the pod template"

"""Finds where etcd's container gets root's password from, so that a Pod of ours gets the same password; no I/O."""

import re

from replace_etcd.kubernetes.objects import Container, EnvSource, EnvVar, PodTemplate
from replace_etcd.kubernetes.shapes.certificate_volumes import secret_key_of
from replace_etcd.kubernetes.shapes.etcdctl_access import (
    CREDENTIALS,
    ROOT_PASSWORD,
    credentials_of,
    password_file,
)

_REFERENCE = re.compile(r"\$\((\w+)\)")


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

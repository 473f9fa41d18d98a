"""Detects and turns off ETCD_DISASTER_RECOVERY, which a chart sets for `disasterRecovery.enabled`. No I/O.

With this option, the start scripts ask the peers for `endpoint health`, which also fails during an alarm. If too few
peers pass, the scripts delete the data directory, and restore the newest snapshot with a command that etcd 3.6 lacks.
"""

from replace_etcd.kubernetes.objects import Container, EnvVar, Pod
from replace_etcd.kubernetes.shapes.known_shapes import RECOVERY_MARKER
from replace_etcd.kubernetes.shapes.pod_template import expand, mount_of_file

VARIABLE = "ETCD_DISASTER_RECOVERY"
DELETES = f"with {VARIABLE} on, a pod that starts without enough healthy peers deletes its data"
_OFF = EnvVar({"name": VARIABLE, "value": "no"})


def entries_in(container: Container) -> list[EnvVar]:
    """Return the entries of the variable in `env`. The last entry applies."""
    return [variable for variable in container.env if variable.name == VARIABLE]


def may_be_on(container: Container) -> bool:
    """Whether the option is on, or has a source that was not read, such as a Secret."""
    if not (entries := entries_in(container)):
        return bool(container.env_from and mount_of_file(container, RECOVERY_MARKER))
    value = expand(entries[-1].value or "", container, "", "")
    return bool(entries[-1].value_from) or "$" in value or value.lower() in ("yes", "true", "1")


def without_option(container: Container) -> Container:
    """Return the container without the variable."""
    return container.with_env(variable for variable in container.env if variable.name != VARIABLE)


def turned_off(pod: Pod) -> Pod:
    """Return the pod with the option off, so that a step may create the pod while etcd has no quorum."""
    return pod.with_containers(
        container.with_env([*without_option(container).env, _OFF]) if may_be_on(container) else container
        for container in pod.containers
    )

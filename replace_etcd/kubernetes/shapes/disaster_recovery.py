"""The option that a chart sets for `disasterRecovery.enabled`, together with periodic snapshots. No I/O.

With this option, the start scripts ask the peers for `endpoint health`, which also fails during an alarm. If too few
peers pass, the scripts delete the data directory, and restore the newest snapshot with a command that etcd 3.6 lacks.
"""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.known_shapes import RECOVERY_MARKER
from replace_etcd.kubernetes.shapes.pod_template import expand, mount_of_file

VARIABLE = "ETCD_DISASTER_RECOVERY"
DELETES = f"with {VARIABLE} on, a pod that starts without enough healthy peers deletes its data"
_OFF: Object = {"name": VARIABLE, "value": "no"}


def entries_in(container: Object) -> list[Object]:
    """Return the entries of the variable in `env`. The last entry applies."""
    return [each for each in container.get("env") or [] if each["name"] == VARIABLE]


def may_be_on(container: Object) -> bool:
    """Whether the option is on, or has a source that was not read, such as a Secret."""
    if not (entries := entries_in(container)):
        return bool(container.get("envFrom") and mount_of_file(container, RECOVERY_MARKER))
    value = expand(entries[-1].get("value", ""), container, "", "")
    return bool(entries[-1].get("valueFrom")) or "$" in value or value.lower() in ("yes", "true", "1")


def without_option(container: Object) -> Object:
    """Return the container without the variable."""
    return container | {"env": [each for each in container.get("env") or [] if each["name"] != VARIABLE]}


def turned_off(pod: Object) -> Object:
    """Return a member's pod that a step may create while etcd has no quorum."""
    containers = [
        each | {"env": [*without_option(each)["env"], _OFF]} if may_be_on(each) else each
        for each in pod["spec"]["containers"]
    ]
    return pod | {"spec": pod["spec"] | {"containers": containers}}

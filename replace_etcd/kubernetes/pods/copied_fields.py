"""Copies the fields of the member's pod that a Pod of ours may have; no I/O.

Admission and the kubelet may need any field, such as `hostUsers`, and each release of Kubernetes adds fields. So the
lists here name what is left out.
"""

from replace_etcd.kubernetes.objects import Container, EnvVar, Object, PodTemplate
from replace_etcd.kubernetes.shapes.container_options import OBSERVED

_OF_MEMBER = (
    *(
        "containers",
        "initContainers",
        "ephemeralContainers",
        "volumes",
        "resources",
        "resourceClaims",
        "overhead",
    ),
    *("hostname", "hostnameOverride", "subdomain", "setHostnameAsFQDN"),
    *(
        "restartPolicy",
        "activeDeadlineSeconds",
        "terminationGracePeriodSeconds",
        "automountServiceAccountToken",
    ),
    *("readinessGates", "evictionResponders"),
)
_OF_SCHEDULING = (
    *("nodeName", "nodeSelector", "affinity", "topologySpreadConstraints"),
    *("schedulerName", "schedulingGates", "schedulingGroup", "workloadRef", "priority", "preemptionPolicy"),
)
_SET_BY_MANIFESTS = (
    *("tolerations", "imagePullSecrets", "securityContext"),
    *("hostAliases", "enableServiceLinks", "serviceAccount"),
)
_SHARED_PROCESSES = ("hostPID", "hostIPC", "shareProcessNamespace")
_OF_PROCESS = (
    *("command", "args", "workingDir", "ports", "volumeMounts", "volumeDevices", "lifecycle"),
    *(
        "startupProbe",
        "livenessProbe",
        "readinessProbe",
        "restartPolicy",
        "restartPolicyRules",
        "resizePolicy",
    ),
)


def spec_of_trial(pod: PodTemplate) -> Object:
    """Return the spec for a Pod that tries the pod's containers. Without a priority, that Pod preempts no other."""
    return _without(pod.spec, *_OF_MEMBER, *_OF_SCHEDULING, "priorityClassName")


def spec_of_utility(template: PodTemplate) -> Object:
    """Return the spec for a Pod that runs our scripts. They kill by process ID, so it shares no process namespace."""
    spec = _without(template.spec, *_OF_MEMBER, *_OF_SCHEDULING, *_SET_BY_MANIFESTS, *_SHARED_PROCESSES)
    return {name: value for name, value in spec.items() if value not in (None, "")}


def container_of_trial(container: Container) -> Object:
    """Return the container without its process, its devices, and the variables that an init container provides."""
    fields = _without(container.json, *_OF_PROCESS, OBSERVED)
    if container.env:
        fields["env"] = [variable.json for variable in container.env if not is_from_file(variable)]
    if container.resources:
        fields["resources"] = _without(container.resources.json, "claims")
    return fields


def is_from_file(variable: EnvVar) -> bool:
    """Whether the kubelet reads the variable from a file that an init container writes into an `emptyDir`."""
    return "fileKeyRef" in variable.value_from


def _without(fields: Object, *names: str) -> Object:
    return {name: value for name, value in fields.items() if name not in names}

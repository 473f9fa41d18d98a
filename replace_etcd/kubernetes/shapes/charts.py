"""What is known of Helm charts: the value that makes a change last, and where their images have moved. No I/O."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.known_shapes import BITNAMI, recognise

MOVED = "Bitnami has moved its images to the repository bitnamilegacy, where they get no updates"
_BITNAMI = re.compile(r"(^|/)bitnami/(?=[^/]+$)")
"""Since August 2025, the versioned tags are only in bitnamilegacy: https://github.com/bitnami/charts/issues/35164"""


class Setting(Enum):
    """What a remedy changes in the pod template."""

    IMAGE_REPOSITORY = auto()
    IMAGE_TAG = auto()
    MEMORY = auto()
    QUOTA = auto()
    LIVENESS_PROBE = auto()
    STARTUP_PROBE = auto()
    TOLERATION = auto()
    FILE_GROUP = auto()


@dataclass(frozen=True)
class Chart:
    """For each setting, how it is written in the chart's values; `{}` is the new value."""

    values: Mapping[Setting, str]
    note: str = ""


_USUAL = {
    Setting.IMAGE_TAG: "image.tag={}",
    Setting.MEMORY: "resources.limits.memory={}",
    Setting.TOLERATION: "{} in tolerations",
}
CHARTS = {
    BITNAMI: Chart(
        {
            **_USUAL,
            Setting.IMAGE_REPOSITORY: "image.repository={} and global.security.allowInsecureImages=true",
            Setting.QUOTA: "ETCD_QUOTA_BACKEND_BYTES={} in extraEnvVars",
            Setting.LIVENESS_PROBE: "livenessProbe.enabled=false",
            Setting.STARTUP_PROBE: "startupProbe.enabled=false",
            Setting.FILE_GROUP: "podSecurityContext.fsGroup={}",
        },
        "in the charts of Milvus, APISIX and Mayastor, etcd's values are below `etcd`",
    ),
    "Kamaji": Chart(
        {
            **_USUAL,
            Setting.IMAGE_REPOSITORY: "image.repository={}",
            Setting.QUOTA: "quotaBackendBytes={}",
            Setting.LIVENESS_PROBE: "livenessProbe=null",
        }
    ),
}


def chart_of(stateful_set: Object, container: Object) -> Chart:
    """Return the chart that has made the StatefulSet; a chart without values if it is not known."""
    return CHARTS.get(recognise(stateful_set, container)[0].name, Chart({}))


def helm_release_of(stateful_set: Object) -> str:
    """Return the name of the Helm release that owns the StatefulSet; empty if there is none."""
    metadata = stateful_set["metadata"]
    labels = metadata.get("labels") or {}
    if name := (metadata.get("annotations") or {}).get("meta.helm.sh/release-name"):
        return str(name)
    is_of_helm = "Helm" in (labels.get("app.kubernetes.io/managed-by"), labels.get("heritage"))
    return str(labels.get("app.kubernetes.io/instance") or labels.get("release") or "") if is_of_helm else ""


def successors(pod_spec: Object) -> Object:
    """Return the patch that gives each container of the pod the new place of its image; empty if none has moved."""
    patch = {
        kind: [
            {"name": each["name"], "image": _BITNAMI.sub(r"\1bitnamilegacy/", each["image"])}
            for each in pod_spec.get(kind) or []
            if _BITNAMI.search(each.get("image", ""))
        ]
        for kind in ("containers", "initContainers")
    }
    return {kind: containers for kind, containers in patch.items() if containers}

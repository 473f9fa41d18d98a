"""Small, read-only, typed views of the Kubernetes objects that we read. They import no other layer.

A view keeps the object's JSON whole, so that a copy or a patch loses no field that a later Kubernetes has added. The
models of the official `kubernetes` package keep only the fields of their release, and importing them would slow
`diagnose` down. `tests/unit/kubernetes/test_objects.py` compares our fields with those models instead.
"""

from replace_etcd.kubernetes.objects.container import (
    Container,
    ContainerPort,
    EnvSource,
    EnvVar,
    Handler,
    Hook,
    KeyReference,
    Probe,
    Resources,
    SecurityContext,
    SourceReference,
    VolumeMount,
)
from replace_etcd.kubernetes.objects.container_status import ContainerStatus, Termination, Waiting
from replace_etcd.kubernetes.objects.core import ConfigMap, Event, Secret, Service
from replace_etcd.kubernetes.objects.custom import ArgoApplication, UserCluster
from replace_etcd.kubernetes.objects.node import Lease, Node, NodeImage, Taint
from replace_etcd.kubernetes.objects.pod import (
    Named,
    NotFound,
    Pod,
    PodAddress,
    PodSecurityContext,
    PodTemplate,
)
from replace_etcd.kubernetes.objects.policies import DisruptionBudget, ResourceQuota, ResourceRule
from replace_etcd.kubernetes.objects.resource import (
    ManagedFields,
    OwnerReference,
    Reference,
    Resource,
    StatusCondition,
)
from replace_etcd.kubernetes.objects.selectors import (
    Affinity,
    AffinityTerm,
    LabelSelector,
    NodeSelector,
    NodeSelectorTerm,
    PodSelection,
    Requirement,
    SpreadConstraint,
    Toleration,
)
from replace_etcd.kubernetes.objects.storage import (
    Claim,
    PersistentVolume,
    Storage,
    StorageClass,
    Topology,
    TopologyLabel,
)
from replace_etcd.kubernetes.objects.view import Object, View
from replace_etcd.kubernetes.objects.volume import KeyToPath, MountedKeys, MountedSecret, Projection, Volume
from replace_etcd.kubernetes.objects.workloads import (
    ControllerRevision,
    CronJob,
    StatefulSet,
    UpdateStrategy,
    Workload,
)

__all__ = [
    "Affinity",
    "AffinityTerm",
    "ArgoApplication",
    "Claim",
    "ConfigMap",
    "Container",
    "ContainerPort",
    "ContainerStatus",
    "ControllerRevision",
    "CronJob",
    "DisruptionBudget",
    "EnvSource",
    "EnvVar",
    "Event",
    "Handler",
    "Hook",
    "KeyReference",
    "KeyToPath",
    "LabelSelector",
    "Lease",
    "ManagedFields",
    "MountedKeys",
    "MountedSecret",
    "Named",
    "Node",
    "NodeImage",
    "NodeSelector",
    "NodeSelectorTerm",
    "NotFound",
    "Object",
    "OwnerReference",
    "PersistentVolume",
    "Pod",
    "PodAddress",
    "PodSecurityContext",
    "PodSelection",
    "PodTemplate",
    "Probe",
    "Projection",
    "Reference",
    "Requirement",
    "Resource",
    "ResourceQuota",
    "ResourceRule",
    "Resources",
    "Secret",
    "SecurityContext",
    "Service",
    "SourceReference",
    "SpreadConstraint",
    "StatefulSet",
    "StatusCondition",
    "Storage",
    "StorageClass",
    "Taint",
    "Termination",
    "Toleration",
    "Topology",
    "TopologyLabel",
    "UpdateStrategy",
    "UserCluster",
    "View",
    "Volume",
    "VolumeMount",
    "Waiting",
    "Workload",
]

"""Claims, PersistentVolumes and StorageClasses."""

from replace_etcd.kubernetes.objects.resource import Reference, Resource
from replace_etcd.kubernetes.objects.selectors import LabelSelector, NodeSelector
from replace_etcd.kubernetes.objects.view import View, exists, many, one, optional, raw, text, texts

BETA_CLASS = "volume.beta.kubernetes.io/storage-class"


class Storage(Resource):
    """The fields by which a claim and a PersistentVolume are matched."""

    access_modes = texts("spec.accessModes")
    volume_mode = text("spec.volumeMode", "Filesystem")
    attributes_class = text("spec.volumeAttributesClassName")
    class_in_spec = optional(str, "spec.storageClassName")
    phase = text("status.phase")

    @property
    def storage_class(self) -> str | None:
        """The name of the StorageClass; the beta annotation takes precedence. None means the default class."""
        return self.annotations.get(BETA_CLASS, self.class_in_spec)


class Claim(Storage):
    """A PersistentVolumeClaim, or a StatefulSet's template for claims."""

    status = raw("status")
    volume_name = text("spec.volumeName")
    selector = optional(LabelSelector, "spec.selector")
    requested_size = text("spec.resources.requests.storage")
    capacity = text("status.capacity.storage")


class PersistentVolume(Storage):
    """A PersistentVolume. After its release, `claim` still names the deleted claim."""

    capacity = text("spec.capacity.storage")
    claim = one(Reference, "spec.claimRef")
    reclaim_policy = text("spec.persistentVolumeReclaimPolicy")
    required_nodes = optional(NodeSelector, "spec.nodeAffinity.required")
    is_csi = exists("spec.csi")
    file_system = text("spec.csi.fsType")
    is_local = exists("spec.local")
    is_host_path = exists("spec.hostPath")
    message = text("status.message")


class TopologyLabel(View):
    """A label of a node, with the values that a StorageClass allows."""

    key = text("key")
    allowed = texts("values")


class Topology(View):
    """Labels that a node has to have together."""

    labels = many(TopologyLabel, "matchLabelExpressions")


class StorageClass(Resource):
    """Says who provisions a volume, when, and where."""

    provisioner = text("provisioner")
    binding_mode = text("volumeBindingMode")
    allowed_topologies = many(Topology, "allowedTopologies")

"""A volume in a pod's spec. `storage.py` has claims and PersistentVolumes."""

from replace_etcd.kubernetes.objects.view import View, exists, flag, many, one, raw, text


class KeyToPath(View):
    """The file in which a key of a Secret or a ConfigMap appears."""

    key = text("key")
    path = text("path")


class MountedKeys(View):
    """A mounted ConfigMap, or a projected Secret or ConfigMap. Without `files`, each key is a file."""

    name = text("name")
    is_optional = flag("optional")
    files = many(KeyToPath, "items")


class MountedSecret(MountedKeys):
    """A `secret` volume, which names its Secret in `secretName` instead of `name`."""

    name = text("secretName")


class Projection(View):
    """One source of a projected volume."""

    secret = one(MountedKeys, "secret")
    config_map = one(MountedKeys, "configMap")
    is_trust_bundle = exists("clusterTrustBundle")
    _pod_certificate = raw("podCertificate")

    @property
    def issued_files(self) -> list[str]:
        """The paths at which the kubelet writes the key and the certificate that it requests for the pod."""
        return [path for field, path in self._pod_certificate.items() if field.endswith("Path")]

    @property
    def is_same_for_all_pods(self) -> bool:
        """Whether the files are not made for each pod, as those of a `podCertificate` are."""
        return bool(self.secret or self.config_map or self.is_trust_bundle)


class Volume(View):
    """An entry of `volumes`, which has exactly one source."""

    name = text("name")
    claim_name = text("persistentVolumeClaim.claimName")
    is_read_only_claim = flag("persistentVolumeClaim.readOnly")
    is_ephemeral = exists("ephemeral")
    is_empty_dir = exists("emptyDir")
    _is_inline_csi = exists("csi")
    _is_read_only_csi = flag("csi.readOnly")
    medium = text("emptyDir.medium")
    size_limit = text("emptyDir.sizeLimit")
    is_host_path = exists("hostPath")
    host_path = text("hostPath.path")
    host_path_type = text("hostPath.type")
    secret = one(MountedSecret, "secret")
    config_map = one(MountedKeys, "configMap")
    projections = many(Projection, "projected.sources")

    @property
    def is_writable_csi(self) -> bool:
        """Whether this is a CSI ephemeral volume in which the pod can store data."""
        return self._is_inline_csi and not self._is_read_only_csi

    @property
    def source_type(self) -> str:
        """The name of the source's field, such as `emptyDir`."""
        return next((key for key in self.json if key != "name"), "")

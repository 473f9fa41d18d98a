"""Finds where our Pods get the TLS files for `etcdctl`: for the client Pod of the preflight, and for the run."""

from replace_etcd.observation.namespace import secrets_with_prefix
from replace_etcd.preflight.credentials.certificates import (
    choose_certificates_secret,
    find_certificate_volumes,
    find_other_volumes,
)
from replace_etcd.preflight.facts import CertificateMounts, Judged, Manifest, Members
from replace_etcd.steps.toolbox import Toolbox


async def find_certificates(
    tools: Toolbox, manifest: Manifest, members: Members, pod: str, *, has_same_mounts: bool = False
) -> Judged[CertificateMounts]:
    """Find the pod's volumes with the TLS files, or else the only Secret with the configured name prefix.

    A Pod of ours that `has_same_mounts` as the member's pod also gets the files of a CSI driver or an injected agent.
    """
    has_prefix = "certificates_secret_prefix" in tools.settings.model_fields_set
    if not has_prefix and (mounted := find_certificate_volumes(manifest, members, pod)):
        return mounted
    if not has_prefix and has_same_mounts and (mounted := find_other_volumes(manifest, members, pod)):
        return mounted
    prefix = tools.settings.certificates_secret_prefix
    names = await secrets_with_prefix(tools, manifest.namespace, manifest.pods[pod], prefix)
    return choose_certificates_secret(names, prefix, pod)

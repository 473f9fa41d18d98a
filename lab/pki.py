"""Certificates for a throw-away admin cluster and for the etcd of a user cluster, by trustme.

In Kubernetes the client certificate is the identity: the common name is the user, the organization the group.
etcd checks peers by their certificate's names, so its certificate carries the runbook's names and no pod
address.
"""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import trustme
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

ETCD_CA_FILE, ETCD_CERTIFICATE_FILE, ETCD_KEY_FILE = "etcdCA.crt", "etcd.crt", "etcd.key"
LOOPBACK = ("127.0.0.1", "localhost")
LIFETIME = datetime.timedelta(days=30)


@dataclass(frozen=True)
class KeyPair:
    """A certificate and its private key, as PEM files on disk."""

    certificate: Path
    key: Path


class Authority:
    """A certificate authority that writes the certificates it issues into one directory, readable only by its owner."""

    def __init__(self, directory: Path, name: str) -> None:
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.directory = directory
        self._authority = trustme.CA(organization_name=name)
        self.certificate = directory / "ca.crt"
        self._authority.cert_pem.write_to_path(self.certificate)

    def issue(
        self,
        file_name: str,
        *names: str,
        user: str | None = None,
        group: str | None = None,
        lifetime: datetime.timedelta = LIFETIME,
    ) -> KeyPair:
        """Issue a certificate for these DNS names and addresses, or for a user in a group, or for both.

        The user is the file's name unless it is given; an empty user omits the common name.
        """
        leaf = self._authority.issue_cert(
            *(names or (file_name,)),  # an empty list is refused by Go as an unhandled critical extension
            common_name=file_name if user is None else user or None,
            organization_name=group or "lab",
            not_after=datetime.datetime.now(datetime.UTC) + lifetime,
        )
        pair = KeyPair(self.directory / f"{file_name}.crt", self.directory / f"{file_name}.key")
        leaf.cert_chain_pems[0].write_to_path(pair.certificate)
        pair.key.touch(mode=0o600)
        leaf.private_key_pem.write_to_path(pair.key)
        return pair

    def forbid_to_clients(self, pair: KeyPair) -> None:
        """Reissue a certificate for server authentication only, so that clients cannot use it."""
        leaf = x509.load_pem_x509_certificate(pair.certificate.read_bytes())
        again = x509.CertificateBuilder(
            leaf.issuer,
            leaf.subject,
            leaf.public_key(),
            leaf.serial_number,
            leaf.not_valid_before_utc,
            leaf.not_valid_after_utc,
        )
        for extension in leaf.extensions:
            is_usage = isinstance(extension.value, x509.ExtendedKeyUsage)
            usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
            again = again.add_extension(usage if is_usage else extension.value, extension.critical)
        key = load_pem_private_key(self._authority.private_key_pem.bytes(), None)
        signed = again.sign(key, SHA256())  # type: ignore[arg-type]
        pair.certificate.write_bytes(signed.public_bytes(Encoding.PEM))


class AdminPki:
    """The admin cluster's certificates: one authority for servers and clients, as small clusters have it."""

    def __init__(self, directory: Path, api_addresses: tuple[str, ...] = ()) -> None:
        """`api_addresses` are the API server's addresses in addition to the loopback address."""
        self.authority = Authority(directory, "admin-cluster-ca")
        self.ca = self.authority.certificate
        self.api_server = self.authority.issue(
            "apiserver", *LOOPBACK, *api_addresses, "kubernetes", "kubernetes.default.svc"
        )
        self.admin = self.client("admin", group="system:masters")
        self.controller_manager = self.client("controller-manager", group="system:masters")
        self.scheduler = self.client("scheduler", user="system:kube-scheduler")
        self.kubelet_client = self.client(
            "kubelet-client", user="kube-apiserver-kubelet-client", group="system:masters"
        )
        self.service_account = self.authority.issue("service-account", user="service-account")

    def client(
        self,
        file_name: str,
        *,
        user: str | None = None,
        group: str | None = None,
        lifetime: datetime.timedelta = LIFETIME,
    ) -> KeyPair:
        """Issue a client certificate; the user is the file's name unless it is given."""
        return self.authority.issue(file_name, user=user or file_name, group=group, lifetime=lifetime)

    def node(self, name: str, *addresses: str) -> KeyPair:
        """Issue a node's certificate, used both to serve exec and to authenticate to the API server."""
        return self.authority.issue(
            name, name, *LOOPBACK, *addresses, user=f"system:node:{name}", group="system:nodes"
        )


class ClientFiles(Protocol):
    """The certificate files that an etcd client needs."""

    ca: Path
    client: KeyPair


class EtcdPki:
    """The etcd certificates of one user cluster, under the file names that the runbook's commands use."""

    def __init__(
        self,
        directory: Path,
        members: tuple[str, ...],
        service: str = "kube-etcd",
        addresses: Sequence[str] = (),
    ) -> None:
        """`addresses` are for members that are reached without their names."""
        domain = f"{service}.user-cluster-1.svc.cluster.local"
        names = [name for member in members for name in (member, f"{member}.{service}", f"{member}.{domain}")]
        authority = Authority(directory, "user-cluster-etcd-ca")
        pair = authority.issue("etcd", *LOOPBACK, service, *names, *addresses)
        self.files: dict[str, bytes] = {
            ETCD_CA_FILE: authority.certificate.read_bytes(),
            ETCD_CERTIFICATE_FILE: pair.certificate.read_bytes(),
            ETCD_KEY_FILE: pair.key.read_bytes(),
        }
        (directory / ETCD_CA_FILE).write_bytes(self.files[ETCD_CA_FILE])
        self.ca = directory / ETCD_CA_FILE
        self.client = pair

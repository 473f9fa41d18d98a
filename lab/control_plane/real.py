"""The real kube-apiserver, kube-controller-manager and kube-scheduler on a single etcd of their own.

With the lab's own node agents, only the controllers that matter to the operation run; with real kubelets, every
default controller and admission plugin does. etcd speaks over Unix sockets in the control plane's directory, so that
nobody else reaches it and no port can be taken.
"""

from collections.abc import Mapping
from ipaddress import IPv4Network
from pathlib import Path

from lab.binaries import control_plane_etcd, control_plane_folder
from lab.control_plane.serving import LOOPBACK, reserve_port, until_ready
from lab.kubeconfig import write_kubeconfig
from lab.pki import AdminPki
from lab.processes import Component

CONTROLLERS = (
    "statefulset-controller,disruption-controller,node-lifecycle-controller,taint-eviction-controller,"
    "garbage-collector-controller,namespace-controller,persistentvolume-binder-controller,"
    "persistentvolumeclaim-protection-controller,persistentvolume-protection-controller,"
    "clusterrole-aggregation-controller,job-controller,ttl-after-finished-controller"
)
SERVICE_NETWORK = IPv4Network("10.96.0.0/16")
READY_WITHIN = 240.0  # start-up needs 4 s of CPU time, which can take minutes on a busy machine
ETCD_CLIENT_SOCKET = (
    "unix://etcd.sock:0"  # etcd 3.5.1 accepts this form only; relative to the working directory
)
AUDIT_POLICY = (
    "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages: [RequestReceived]\nrules:\n"
    "- level: Metadata\n  verbs: [get, list, watch]\n- level: Request\n"
)


class RealControlPlane:
    """Kubernetes from KUBEBUILDER_ASSETS; ready in about three seconds on two cores."""

    def __init__(
        self,
        directory: Path,
        pki: AdminPki,
        *,
        assets: Path | None = None,
        etcd: Path | None = None,
        port: int | None = None,
        audit_log: Path | None = None,
        controller_options: tuple[str, ...] = (),
        address_for_kubelets: str | None = None,
    ) -> None:
        """With `address_for_kubelets` the API server listens on every address: for a lab's network namespace only."""
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.kubeconfig = directory / "admin.kubeconfig"
        self.version = ""
        self._reserved = reserve_port(port)
        self.url = f"https://{LOOPBACK}:{self._reserved.getsockname()[1]}"
        self.components: dict[str, Component] = {}
        self._pki = pki
        self._folder = control_plane_folder(assets)
        self._etcd = etcd or control_plane_etcd(assets)
        self._audit_log = audit_log
        self._controller_options = controller_options
        self._address_for_kubelets = address_for_kubelets

    async def start(self) -> None:
        """Start etcd, then the API server; when it is ready, its controllers and the scheduler."""
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise

    async def _start(self) -> None:
        write_kubeconfig(self.kubeconfig, server=self.url, ca=self._pki.ca, client=self._pki.admin)
        await self._add("etcd", self._etcd, self._etcd_flags()).start()
        await self._add("kube-apiserver", self._folder / "kube-apiserver", self._api_server_flags()).start()
        await self.until_ready()
        for name, flags in self._controller_flags().items():
            await self._add(name, self._folder / name, flags).start()

    async def until_ready(self) -> None:
        """Wait until the API server answers, at the start or after it was started again."""
        self.version = await until_ready(self.kubeconfig, self.components["kube-apiserver"], READY_WITHIN)

    async def stop(self) -> None:
        """Kill all processes; in a graceful shutdown the API server would take seconds to drain its connections."""
        for name in ("kube-scheduler", "kube-controller-manager", "kube-apiserver", "etcd"):
            if component := self.components.get(name):
                await component.kill()
        self._reserved.close()

    def _add(self, name: str, program: Path, flags: Mapping[str, object]) -> Component:
        argv: list[str | Path] = [program, *(f"--{flag}={value}" for flag, value in flags.items())]
        if name == "kube-controller-manager":
            argv += self._controller_options
        component = Component(name, argv, directory=self.directory)
        self.components[name] = component
        return component

    def _etcd_flags(self) -> dict[str, object]:
        return {
            "data-dir": "etcd",
            "unsafe-no-fsync": "true",  # the data is disposable
            "listen-client-urls": ETCD_CLIENT_SOCKET,
            "advertise-client-urls": "http://localhost:2379",  # required, but never used
            "listen-peer-urls": "unix://etcd-peer.sock:0",
        }

    def _api_server_flags(self) -> dict[str, object]:
        pki = self._pki
        flags: dict[str, object] = {
            "etcd-servers": ETCD_CLIENT_SOCKET,
            "bind-address": LOOPBACK,
            "secure-port": self._reserved.getsockname()[1],
            "permit-port-sharing": "true",  # the lab reserves it, and finds it again after a restart
            "tls-cert-file": pki.api_server.certificate,
            "tls-private-key-file": pki.api_server.key,
            "client-ca-file": pki.ca,  # a certificate is the only identity
            "anonymous-auth": "false",
            # The node agents accept exec from the API server alone.
            "kubelet-client-certificate": pki.kubelet_client.certificate,
            "kubelet-client-key": pki.kubelet_client.key,
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-account-signing-key-file": pki.service_account.key,
            "service-account-key-file": pki.service_account.certificate,
            "authorization-mode": "RBAC",
            "service-cluster-ip-range": SERVICE_NETWORK,
        }
        return flags | self._node_flags() | self._audit_flags()

    def _node_flags(self) -> dict[str, object]:
        if self._address_for_kubelets is None:
            return {
                # The API server would take its address from the default route, which a machine may lack.
                "advertise-address": LOOPBACK,
                "endpoint-reconciler-type": "none",
                "disable-admission-plugins": "ServiceAccount",  # no controller makes accounts
                # An exec reaches the node agent as a WebSocket, not as SPDY.
                "feature-gates": "TranslateStreamCloseWebsocketRequests=false",
            }
        return {
            "bind-address": "0.0.0.0",  # noqa: S104 - the loopback and the bridge of the lab's own namespace
            "advertise-address": self._address_for_kubelets,
            "authorization-mode": "Node,RBAC",
            "enable-admission-plugins": "NodeRestriction",
            "allow-privileged": "true",
            "kubelet-certificate-authority": self._pki.ca,
            "kubelet-preferred-address-types": "InternalIP",
        }

    def _audit_flags(self) -> dict[str, object]:
        """Return the flags for an optional audit log of every request, including the bodies of write requests."""
        if self._audit_log is None:
            return {}
        policy = self.directory / "audit-policy.yaml"
        policy.write_text(AUDIT_POLICY)
        return {"audit-log-path": self._audit_log, "audit-policy-file": policy}

    def _controller_flags(self) -> dict[str, dict[str, object]]:
        pki = self._pki
        as_manager = self.directory / "controller-manager.kubeconfig"
        as_scheduler = self.directory / "scheduler.kubeconfig"
        write_kubeconfig(as_manager, server=self.url, ca=pki.ca, client=pki.controller_manager)
        write_kubeconfig(as_scheduler, server=self.url, ca=pki.ca, client=pki.scheduler)
        common: dict[str, object] = {"leader-elect": "false", "secure-port": 0}  # there is one of each
        common |= {"kube-api-qps": 500, "kube-api-burst": 1000}  # the defaults slow a busy test run down
        manager: dict[str, object] = {
            "kubeconfig": as_manager,
            "authentication-kubeconfig": as_manager,
            "authorization-kubeconfig": as_manager,
            "service-account-private-key-file": pki.service_account.key,
            "root-ca-file": pki.ca,
            "controllers": "*" if self._address_for_kubelets else CONTROLLERS,
            "flex-volume-plugin-dir": self.directory / "volume-plugins",  # or it creates one below /usr
            "pvclaimbinder-sync-period": "1s",  # a volume that comes after its claim waits for it, 15 s by default
        }
        return {
            "kube-controller-manager": manager | common,
            "kube-scheduler": {"kubeconfig": as_scheduler} | common,
        }

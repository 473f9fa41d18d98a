"""The configuration files of a node's containerd, kubelet and kube-proxy.

The defaults are kept wherever a lab can have them, above all the back-off of restarts and of image pulls.
"""

import json
import resource
import shutil
from pathlib import Path

from lab.kube_client import Json
from lab.kubeconfig import write_kubeconfig
from lab.nodes.environment import CLUSTER_DOMAIN
from lab.nodes.network import POD_NETWORK
from lab.pki import AdminPki
from lab.real_nodes.boot import CONFIGURATION
from lab.real_nodes.images import PAUSE
from lab.real_nodes.network import GATEWAY, node_address, pod_subnet
from lab.real_nodes.requirements import cni_folder

PROGRAMS = CONFIGURATION / "bin"
REGISTRY_HOSTS = CONFIGURATION / "registries"
NETWORK_DISKS, VOLUME_PLUGINS = CONFIGURATION / "network-disks", CONFIGURATION / "volume-plugins"
CONTAINERD = """\
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]  # it would create /opt/containerd on the machine

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true  # lowering the score needs CAP_SYS_RESOURCE, which root in a container may lack
disable_apparmor = true  # it would load a profile into the machine's kernel
disable_hugetlb_controller = true
cni = {{ bin_dir = "{plugins}", conf_dir = "{configuration}/cni" }}
registry = {{ config_path = "{registry_hosts}" }}
"""


def write(directory: Path, name: str, number: int, pki: AdminPki, server: str) -> None:
    """Write all files into the directory that the node sees as CONFIGURATION."""
    (directory / "cni").mkdir(parents=True)
    (driver := directory / VOLUME_PLUGINS.name / "lab~disk").mkdir(parents=True)
    shutil.copy(Path(__file__).with_name("network_disk"), driver / "disk")
    identity = pki.node(name, node_address(number))
    for file, source in (("ca.crt", pki.ca), ("node.crt", identity.certificate), ("node.key", identity.key)):
        shutil.copy(source, directory / file)
    proxy = pki.client(f"kube-proxy-{name}", user="system:kube-proxy")
    write_kubeconfig(directory / "kubelet.kubeconfig", server=server, ca=pki.ca, client=identity)
    write_kubeconfig(directory / "kube-proxy.kubeconfig", server=server, ca=pki.ca, client=proxy)
    files = {
        "resolv.conf": f"nameserver {GATEWAY}\n",
        "containerd.toml": CONTAINERD.format(
            pause=PAUSE, plugins=cni_folder(), configuration=CONFIGURATION, registry_hosts=REGISTRY_HOSTS
        ),
        "cni/pods.conflist": json.dumps(_pod_network(number)),
        "kubelet.json": json.dumps(_kubelet()),
        "kube-proxy.json": json.dumps(_kube_proxy()),
    }
    for file, text in files.items():
        (directory / file).write_text(text)


def _pod_network(number: int) -> Json:
    """Return the CNI configuration. It is routed, not bridged, so Services work within a node without br_netfilter."""
    addresses = {"type": "host-local", "subnet": str(pod_subnet(number)), "routes": [{"dst": "0.0.0.0/0"}]}
    return {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}


def _kubelet() -> Json:
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"x509": {"clientCAFile": f"{CONFIGURATION}/ca.crt"}},
        "tlsCertFile": f"{CONFIGURATION}/node.crt",
        "tlsPrivateKeyFile": f"{CONFIGURATION}/node.key",
        "clusterDomain": CLUSTER_DOMAIN,
        "clusterDNS": [GATEWAY],
        "resolvConf": f"{CONFIGURATION}/resolv.conf",
        "volumePluginDir": str(VOLUME_PLUGINS),  # the default is below the machine's /usr
        "cgroupDriver": "cgroupfs",
        "failCgroupV1": False,
        "failSwapOn": False,
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        # All nodes share one file system with the rest of the lab, so its usage says little about one node.
        "evictionHard": {"memory.available": "100Mi", "nodefs.available": "1%"},
        "evictionPressureTransitionPeriod": "5s",
        "imageGCHighThresholdPercent": 100,
        "serializeImagePulls": False,
        "registryPullQPS": 0,
    }


def _kube_proxy() -> Json:
    return {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": {"kubeconfig": f"{CONFIGURATION}/kube-proxy.kubeconfig"},
        "mode": "iptables",
        "clusterCIDR": str(POD_NETWORK),
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
        "conntrack": {"maxPerCore": 0},  # the size of the table is a setting of the whole machine
    }

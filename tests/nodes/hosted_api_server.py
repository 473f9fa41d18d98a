"""A real kube-apiserver that keeps its data in the etcd of `Chart`, and a real watcher of that server.

The watcher is `kubectl wait`, which uses the informer of client-go, as the controllers of Kubernetes do.
"""

import json

from lab.binaries import control_plane_folder
from lab.pki import Authority
from lab.real_nodes.models import Image
from tests.nodes.chart import PODS
from tests.support.backends.real_nodes import eventually

IMAGE = "charts.example/kube-apiserver:real"
SERVER = [
    "kube-apiserver",
    f"--etcd-servers={','.join(f'http://{pod}.vault:2379' for pod in PODS)}",
    *("--cert-dir=/tmp", "--token-auth-file=/tokens", "--service-cluster-ip-range=10.200.0.0/24"),
    *("--service-account-issuer=lab", "--service-account-key-file=/key", "--service-account-signing-key-file=/key"),
    *("--advertise-address=10.200.0.1", "--endpoint-reconciler-type=none"),
]  # fmt: skip


async def publish_image(product):
    tokens = product.directory / "tokens"
    tokens.write_text("secret,admin,admin,system:masters\n")
    key = Authority(product.directory / "hosted", "hosted").issue("service-account").key
    programs = {f"/usr/bin/{name}": control_plane_folder() / name for name in ("kube-apiserver", "kubectl")}
    await product.lab.publish_image(Image(name=IMAGE, files={"/tokens": tokens, "/key": key, **programs}))


class HostedApiServer:
    """One server, behind a headless Service of the same name."""

    def __init__(self, chart, name):
        self._chart, self._name, self._watcher = chart, name, f"{name}-watcher"
        access = [f"--server=https://{name}:6443", "--token=secret", "--insecure-skip-tls-verify"]
        self._kubectl = ["kubectl", *access, "--namespace=default"]

    async def start(self, kind):
        """Start the server as a Deployment, which a recovery stops, or as a Pod, which a recovery leaves running."""
        named, labels = {"name": self._name}, {"app": self._name}
        container = {"name": "server", "image": IMAGE, "command": SERVER}
        spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
        template = {"metadata": named | {"labels": labels}, "spec": spec}
        deployment = {"metadata": named, "spec": {"selector": {"matchLabels": labels}, "template": template}}
        service = {"metadata": named, "spec": {"clusterIP": "None", "selector": labels}}
        objects = {
            "Service": {"apiVersion": "v1", **service},
            "Pod": {"apiVersion": "v1", **template},
            "Deployment": {"apiVersion": "apps/v1", **deployment},
        }
        await self._chart.product.backend.apply(
            [{"kind": k, **objects[k]} for k in ("Service", kind)], "vault"
        )

    async def watch(self):
        """Create a ConfigMap, and start a watcher that exits with 0 once it sees the change of `change`."""
        script = (
            f'until "$@" create configmap {self._name} || "$@" get configmap {self._name}; do sleep 1; done;'
            f' exec "$@" -v=6 wait --timeout=1h "--for=jsonpath={{.data.key}}=changed" configmap/{self._name}'
        )
        command = ["--command", "--", "sh", "-c", script, "sh", *self._kubectl]
        await self._chart.kubectl("run", self._watcher, f"--image={IMAGE}", "--restart=Never", *command)

        async def watches():
            return "watch=true" in await self._chart.kubectl("logs", self._watcher)

        await eventually(watches, f"a watch on {self._name}")

    async def create_config_maps(self, number):
        for each in range(number):
            await self._run("create", "configmap", f"lost-{each}")

    async def change(self):
        """Change the ConfigMap, and return the phase in which the watcher's pod ends."""
        patch = ("patch", "configmap", self._name, "--patch", '{"data": {"key": "changed"}}')
        await eventually(lambda: self._run(*patch), f"a write through {self._name}")

        def has_ended(pod):
            return pod["status"]["phase"] != "Running"

        return (await self._chart.product.backend.until_pod(has_ended, self._watcher, "vault"))["status"][
            "phase"
        ]

    async def cached_config_maps(self):
        """Return the names in the server's watch cache."""
        found = await self._run("get", "--raw", "/api/v1/namespaces/default/configmaps?resourceVersion=0")
        return sorted(each["metadata"]["name"] for each in json.loads(found)["items"])

    async def _run(self, *words):
        return await self._chart.kubectl(
            "exec", "running", "--", *self._kubectl, "--request-timeout=10s", *words
        )

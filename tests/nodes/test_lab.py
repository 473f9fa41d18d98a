"""The lab's real nodes do what the situations rely on."""

import pytest

from lab.fixture.hosted import hosted
from lab.fixture.names import NAMESPACE
from lab.fixture.user_cluster import IMAGE
from lab.observe import is_ready
from lab.real_nodes.models import Image, Reset
from tests.support.backends.real_nodes import FAILED, etcd_of, eventually, reset
from tests.support.judged import judged
from tests.support.lab.kubectl import KubectlError
from tests.support.product import replaced

pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.needs("real nodes"),
    pytest.mark.asyncio(loop_scope="module"),
]

CHART = """
apiVersion: v1
kind: Service
metadata: {name: store}
spec: {selector: {app: store}, ports: [{port: 80, targetPort: 2379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  serviceName: store
  selector: {matchLabels: {app: store}}
  template:
    metadata: {labels: {app: store}}
    spec:
      containers:
      - name: etcd
        image: charts.example/etcd:1
        command: [etcd, --data-dir=/data/db, "--listen-client-urls=http://0.0.0.0:2379",
                  "--advertise-client-urls=http://store:80"]
        readinessProbe: {httpGet: {path: /health, port: 2379}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""


async def run_pod(product, name, image, *command, **container):
    spec = {"containers": [{"name": name, "image": image, "command": command, **container}]}
    await product.kube.create("pods", {"metadata": {"name": name}, "spec": spec}, NAMESPACE)


async def until_healthy(product, *expected):
    async def as_expected():
        return [member.healthy for member in (await product.lab.status()).members] == list(expected)

    await eventually(as_expected, f"the members' health to be {expected}")


async def test_the_judge_of_the_end_to_end_tests_accepts_a_replacement(product):
    await reset(product)
    async with judged(product.lab, product.client):
        await product.destroy()
        result = await product.result(await product.start())
    replaced(result, await product.lab.report())


async def test_a_chart_gets_its_image_a_volume_and_a_cluster_ip_and_can_be_damaged(product):
    image = Image(name="charts.example/etcd:1", tools="none", etcd=product.backend.etcd)
    await reset(product, Reset(images=[image]))
    await product.backend.apply(CHART, "chart")
    for client in ("kube-etcd-0", "kube-etcd-1"):  # on the server's node, and on another
        put = ("exec", client, "--", "etcdctl", "--endpoints=http://store.chart:80", "put", "key", "value")
        assert (
            await eventually(lambda put=put: product.backend.kubectl(*put), "a write through the Service")
            == "OK\n"
        )
    with pytest.raises(KubectlError, match="executable file not found"):
        await product.backend.kubectl("exec", "--namespace=chart", "store-0", "--", "sh", "-c", "true")
    await product.lab.destroy_other(
        "chart", "store-0", container="etcd", directory="/data/db", fault="corrupt-db"
    )
    await product.backend.until_waiting("CrashLoopBackOff", "store-0", "chart")


async def test_memory_limit_and_unknown_registry_affect_pods(product):
    await reset(product)
    await run_pod(product, "greedy", IMAGE, "tail", "/dev/zero", resources={"limits": {"memory": "32Mi"}})
    await run_pod(product, "unknown", "elsewhere.example/etcd:1", "etcd")

    def was_killed_for_memory(pod):
        return "OOMKilled" in str(pod["status"].get("containerStatuses"))

    def found_no_host(pod):
        return "no such host" in str(pod["status"].get("containerStatuses"))

    await product.backend.until_pod(was_killed_for_memory, "greedy")
    await product.backend.until_pod(found_no_host, "unknown")


async def test_a_member_returns_with_its_data_after_a_lost_link_and_a_loss_of_power(product):
    await reset(product)
    await product.backend.etcdctl("put", "key", "value")
    await product.lab.set_link(FAILED, up=False)
    await until_healthy(product, True, False, True)
    await product.lab.set_link(FAILED, up=True)
    await until_healthy(product, True, True, True)
    await product.lab.power_off("node-2")
    await until_healthy(product, True, False, True)
    assert (await product.lab.status()).off == ["node-2"]
    await product.lab.power_on("node-2")
    await until_healthy(product, True, True, True)
    assert await product.backend.etcdctl("get", "key", "--consistency=s", member=FAILED) == "key\nvalue\n"


async def test_a_reset_undoes_what_a_situation_did_to_nodes_and_namespace(product):
    await reset(product)
    await product.backend.kubectl("create", "quota", "none", "--hard=pods=0")
    await product.backend.kubectl("taint", "node", "node-1", "maintenance=true:NoSchedule")
    await product.lab.set_agent("node-2", running=False)
    await until_healthy(product, True, True, True)  # the containers outlive their kubelet
    await product.lab.power_off("node-3")
    await product.backend.kubectl("delete", "node", "node-3")
    await reset(product, Reset(options={"etcd": None}))
    status = await product.lab.status()
    assert (status.etcd, status.off) == ("3.5.1", [])
    assert status.nodes == status.agents == {"node-1": True, "node-2": True, "node-3": True}
    assert all(pod.ready for pod in status.pods)
    assert await product.backend.kubectl("get", "quota", "--output=name") == ""


@pytest.mark.needs("etcd-3.6")
@pytest.mark.parametrize("shape", hosted())
async def test_the_etcd_of_each_hosted_control_plane_becomes_healthy(product, shape):
    await reset(product, Reset(options={"shape": shape, "etcd": etcd_of("3.6")}))
    await until_healthy(product, True, True, True)
    assert is_ready(await product.backend.pod(f"{product.backend.shape.stateful_set}-2"))

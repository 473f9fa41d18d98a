"""A lost quorum is recovered on real kubelets, under a writer."""

import json

import pytest
import pytest_asyncio

from lab.fixture.names import NAMESPACE
from lab.observe import is_ready
from replace_etcd.models.recovery import Reading
from replace_etcd.recovery.choice import BUMP
from tests.nodes.chart import PODS, Chart
from tests.nodes.hosted_api_server import CHART, HostedApiServer, Storage, publish_image, watched_server
from tests.nodes.lost_quorum import cluster, destroy_two, recovered, restart
from tests.support.backends.real_nodes import (
    eventually,
    product_on_real_nodes,
    reset,
)
from tests.support.rbac import FILE
from tests.support.recovery import approve, next_question, recover, start_recovery, workloads
from tests.support.way_out import carries_out, carry_out
from tests.support.worker_account import Identity

pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.needs("real nodes"),
    pytest.mark.asyncio(loop_scope="module"),
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def product(tmp_path_factory):
    async with product_on_real_nodes(tmp_path_factory.mktemp("product"), spare_nodes=1) as running:
        yield running


async def status_of(product, pod="kube-etcd-0"):
    return json.loads(await product.backend.etcdctl("endpoint", "status", "-w", "json", member=pod))[0][
        "Status"
    ]


def on(series, shape=None):
    return pytest.param(
        series, shape, id=f"{shape or 'kubeception'}-{series}", marks=pytest.mark.needs(f"etcd-{series}")
    )


@pytest.mark.parametrize(
    ("series", "shape"),
    [
        *(on("3.5"), on("3.6", "kamaji"), on("3.7", "bitnami"), on("3.5", "bitnami"), on("3.7", "kamaji")),
        *(on("3.6", "vcluster"), on("3.5", "kcp"), on("3.6", "karmada"), on("3.7", "k0smotron")),
        on("3.5", "kubermatic"),
    ],
)
async def test_two_destroyed_and_the_survivor_restarted(product, series, shape):
    pods, before = await cluster(product, series, shape=shape, api_server=True)
    await destroy_two(product, pods)
    await restart(product, pods[2])
    result = await recovered(product, before)
    assert result.plan.recovery.source.reading is Reading.COPY


@pytest.mark.parametrize(("series", "shape"), [on("3.7"), on("3.5", "kamaji")])
async def test_survivor_that_still_answers_gives_a_snapshot(product, series, shape):
    pods, before = await cluster(product, series, shape=shape)
    old = (await status_of(product, pods[2]))["header"]
    await destroy_two(product, pods)
    result = await recovered(product, before)
    source, new = result.plan.recovery.source, (await status_of(product, pods[2]))["header"]
    assert (source.name, source.reading) == (pods[2], Reading.SNAPSHOT)
    assert (new["cluster_id"] != old["cluster_id"], new["revision"] > BUMP) == (True, True)
    assert result.snapshot.revision == source.revision


async def test_all_three_are_down_under_ordered_ready(product):
    """The controller does not create the intact last pod, and no pod is Ready without a quorum."""
    pods, before = await cluster(product, "3.6", api_server=True)
    await product.backend.kubectl("delete", "statefulset", "kube-etcd", "--cascade=orphan")
    spec = before["statefulsets", "kube-etcd"][0]
    spec["podManagementPolicy"] = "OrderedReady"
    spec["updateStrategy"] = {"type": "OnDelete"}
    spec["persistentVolumeClaimRetentionPolicy"] = {"whenDeleted": "Retain", "whenScaled": "Delete"}
    spec["template"]["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"] = "/health"
    manifest = {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "kube-etcd"},
        "spec": spec,
    }
    await product.kube.create("statefulsets", manifest, NAMESPACE)

    def is_adopted(pod):
        return pod["metadata"].get("ownerReferences")

    await product.backend.until_pod(is_adopted, pods[2])
    await destroy_two(product, pods)
    await product.backend.delete_pod(pods[2])
    await recovered(product, before)


async def test_wiped_members_that_have_formed_a_cluster_are_not_the_source(product):
    pods, before = await cluster(product)
    await product.lab.stop_traffic()
    await product.lab.destroy(pods[2], "hang")
    for pod in pods[:2]:
        await product.lab.signal_member(pod, "stop")
    for pod in pods[:2]:
        await product.lab.destroy(pod, "wipe")
    await eventually(
        lambda: product.backend.etcdctl("put", "after", "the wipe"), "a cluster of the wiped members"
    )
    result = await recovered(product, before)
    assert result.plan.recovery.source.name == pods[2]
    assert await product.backend.etcdctl("get", "after") == ""


async def test_sound_majority_is_not_restored(product):
    pods, before = await cluster(product)
    for pod in pods[:2]:
        await product.lab.destroy(pod, "hang")
    result = await recover(product, "kube-etcd")
    assert (result.outcome, "are a majority: restore nothing" in result.reason) == ("refused", True), (
        result.reason
    )
    assert {member.pod for member in result.plan.diagnosis.failed} == set(pods[:2])
    assert await workloads(product) == before


async def test_cluster_with_a_quorum_is_not_restored(product):
    pods, before = await cluster(product)
    await product.lab.set_link(pods[1], up=False)
    await restart(product, pods[1])
    result = await recover(product, "kube-etcd")
    assert (result.outcome, "still has a quorum" in result.reason) == ("refused", True), result.reason
    assert await workloads(product) == before


async def test_file_with_an_alarm_is_restored_then_undone_and_the_old_data_deleted(product):
    pods, before = await cluster(product)
    await product.lab.stop_traffic()
    await product.lab.call_etcd(pods[0], "maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE"})
    await product.backend.etcdctl("snapshot", "save", "/var/lib/etcd/saved.db")
    file = product.directory / "snapshots" / "saved.db"
    file.write_bytes(bytes.fromhex(await product.backend.on_volume("od -An -v -tx1 saved.db", pods[0])))
    for pod in pods:
        await product.lab.destroy(pod, "corrupt-db")
    checksums = [await product.backend.on_volume("md5sum member/snap/db", pod) for pod in pods]

    result = await recovered(product, before, missing=0, from_snapshot=str(file))
    assert "NOSPACE, which is disarmed" in " ".join(check.evidence for check in result.plan.checks)

    assert (await recover(product, "kube-etcd", action="undo")).outcome == "recovered"
    assert [await product.backend.on_volume("md5sum member/snap/db", pod) for pod in pods] == checksums
    assert (await recover(product, "kube-etcd", action="delete_old_data")).outcome == "refused"

    assert (await recover(product, "kube-etcd", from_snapshot="saved.db")).outcome == "recovered"
    assert (await recover(product, "kube-etcd", action="delete_old_data")).outcome == "recovered"
    assert "recovery" not in await product.backend.on_volume("ls -A", pods[1])
    assert await workloads(product) == before


async def test_one_member_is_restored_from_its_database_file(product):
    await reset(product)
    chart = await Chart(product).install(pods=PODS[:1])
    server = await watched_server(product, Storage("vault", CHART.urls[:1]))
    await eventually(lambda: chart.etcdctl(PODS[0], "defrag"), "the write to reach the database file")
    await chart.damage("corrupt-wal", PODS[0])
    result = await recover(product, "vault", "vault")
    assert (result.outcome, result.plan.recovery.source.reading) == ("recovered", Reading.DATABASE), (
        result.reason
    )
    assert (await chart.etcdctl(PODS[0], "get", "key")).split() == ["key", "kept"]
    assert await server.change() == "Succeeded"


async def test_chart_with_a_hook_that_removes_members(product):
    chart = await Chart(product).install()
    server = await watched_server(product, CHART)
    await chart.damage("corrupt-db", PODS[0])
    await chart.damage("corrupt-wal", PODS[1])
    result = await recover(product, "vault", "vault")
    assert result.outcome == "recovered", result.reason
    for member_id, _, pod, *_ in await chart.members():
        assert (await chart.etcdctl(pod, "get", "key")).split() == ["key", "kept"]
        assert await chart.kubectl("exec", pod, "--", "cat", "/disk/db/member_id") == f"{member_id}\n"
    assert await server.change() == "Succeeded"
    assert await chart.spec() == chart.before


async def test_watchers_of_a_real_api_server_go_on(product):
    """The file is older than what the watchers have seen: without a revision bump they would wait in the future."""
    chart = await Chart(product).install(has_scripts=False)
    await publish_image(product)
    stopped, running = (HostedApiServer(product, CHART, name) for name in ("stopped", "running"))
    await stopped.start("Deployment")
    await running.start("Pod")
    await stopped.watch()
    await running.watch()
    await chart.etcdctl(PODS[2], "snapshot", "save", "/disk/saved.db")
    saved = await chart.kubectl("exec", PODS[2], "--", "od", "-An", "-v", "-tx1", "/disk/saved.db")
    (product.directory / "snapshots" / "vault.db").write_bytes(bytes.fromhex(saved))
    await stopped.create_config_maps(5)
    for pod in PODS[:2]:
        await chart.damage("corrupt-db", pod)

    result = await recover(product, "vault", "vault", from_snapshot="vault.db")
    assert result.outcome == "recovered", result.reason
    assert [str(client) for client in result.plan.recovery.clients] == ["Deployment vault/stopped"]
    assert [await stopped.change(), await running.change()] == ["Succeeded", "Succeeded"]
    assert [await server.cached_config_maps() for server in (stopped, running)] == [
        ["running", "stopped"]
    ] * 2


async def test_failure_before_the_switch_puts_everything_back(product):
    """The survivor's volume gets newer data than the plan knew: the quorum comes back for a moment."""
    pods, before = await cluster(product)
    await product.lab.stop_traffic()
    await product.lab.destroy(pods[0], "corrupt-db")
    await product.lab.destroy(pods[1], "hang")
    handle = await start_recovery(product, source=pods[2])
    assert (await next_question(product, handle)).waiting_for == "approval"
    await product.lab.signal_member(pods[1], "cont")
    await eventually(lambda: product.backend.etcdctl("put", "late", "write", member=pods[2]), "a write")
    await product.lab.destroy(pods[1], "hang")

    async def has_no_leader():
        return not (await status_of(product, pods[2])).get("leader")

    await eventually(has_no_leader, "the loss of the quorum")
    await approve(handle, "kube-etcd")
    result = await product.result(handle)
    assert (result.outcome, "has newer data" in result.reason) == ("rolled_back", True), result.reason
    assert await workloads(product) == before
    assert "recovery" not in await product.backend.on_volume("ls -A", pods[2])
    assert "write" in await eventually(
        lambda: product.backend.etcdctl("get", "late", member=pods[2]), "a read"
    )


@carries_out("recovery.findings._release_claims")
@pytest.mark.parametrize("answers", [True, False], ids=["the survivor answers", "no member answers"])
async def test_claims_that_only_one_pod_may_mount(product, tmp_path, answers):
    def edit(spec):
        spec["volumeClaimTemplates"][0]["spec"]["accessModes"] = ["ReadWriteOncePod"]
        variables = spec["template"]["spec"]["containers"][0]["env"]
        variables.remove({"name": "ETCD_ON_K8S", "value": "yes"})

    chart = await Chart(product).install(has_scripts=False, edit=edit)
    await chart.damage("corrupt-db", PODS[0])
    await chart.damage("corrupt-db", PODS[1])
    if not answers:
        await chart.damage("hang", PODS[2])
        refused = await recover(product, "vault", "vault")
        await carry_out(refused.plan, "source", product.lab.kubeconfig, tmp_path)
    result = await recover(product, "vault", "vault")
    assert result.outcome == "recovered", result.reason
    assert result.plan.recovery.source.reading is (Reading.SNAPSHOT if answers else Reading.COPY)
    for pod in PODS:
        assert (await chart.etcdctl(pod, "get", "key")).split() == ["key", "kept"]
    assert await chart.spec() == chart.before


async def test_worker_with_only_the_documented_permissions(product):
    pods, before = await cluster(product)
    account = Identity(product.lab, product.directory, product.kube)
    await account.grant(whole_node=False)
    for folder in ("cluster", "namespace"):
        await product.backend.kubectl(
            "apply", "--filename", str(FILE.parent / "recovery" / folder / "rbac.yaml")
        )
    await product.replace_worker(KUBECONFIG=str(account.kubeconfig), REPLACE_ETCD_NAMESPACES=NAMESPACE)
    try:
        await destroy_two(product, pods)
        result = await recovered(product, before)
        assert result.plan.recovery.clients
        assert (await recover(product, "kube-etcd", action="delete_old_data")).outcome == "recovered"
    finally:
        await product.replace_worker()


async def test_node_that_is_gone_for_good(product):
    """The last test of this file: the node stays off."""
    pods, before = await cluster(product, api_server=True)
    await product.lab.destroy(pods[0], "corrupt-db")
    await product.lab.power_off("node-2")
    await product.kube.delete("nodes", "node-2")
    result = await recovered(product, before)
    assert (await product.backend.until_pod(is_ready, pods[1]))["spec"]["nodeName"] == "node-4"
    (kept,) = [each.volume_to_keep for each in result.plan.recovery.members if each.volume_to_keep]
    assert (await product.kube.get("persistentvolumes", kept))["spec"][
        "persistentVolumeReclaimPolicy"
    ] == "Retain"

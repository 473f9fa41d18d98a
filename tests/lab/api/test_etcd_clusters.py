"""A worker reads the health of every etcd, and the command line and the API show it."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import httpx
import pytest
from temporalio.client import Client
from temporalio.worker import Worker

from activities.inspections.etcd_clusters import SurveyActivities
from lab.kube_client import KubeClient
from lab.pki import AdminPki
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.settings import Settings
from replace_etcd.temporal.described_runs import TemporalRuns
from tests.support.clients import terminal as cli
from tests.support.clients.api import Apis
from tests.support.clients.terminal import until_polled
from tests.support.kubernetes.etcd_fleet import create_etcd, create_node
from tests.support.lab.control_plane import run_control_plane
from tests.support.scripted.script import Script
from workflows.inspections import SurveyEtcd

terminal = cli.terminal
HEARTBEAT_SECONDS = 5


@pytest.fixture
def kubeconfig(tmp_path: Path) -> Any:
    """The kubeconfig of a simulated admin cluster."""
    with run_control_plane("simulated", tmp_path, AdminPki(tmp_path)) as started:
        yield started.kubeconfig


async def fill(kubeconfig: Path) -> None:
    """Create three etcd clusters: one healthy, one that lost a member with its node, and one that lost its quorum."""
    async with KubeClient.from_kubeconfig(kubeconfig) as admin:
        for node in ("n0", "n1", "n2", "dead"):
            await create_node(admin, node, ready=node != "dead")
        await create_etcd(admin, "healthy", ["n0", "n1", "n2"])
        await create_etcd(admin, "hit", ["n0", "dead", "n2"])
        await create_etcd(admin, "lost", ["n0", "n1", "n2"], failed=[1, 2])


async def keep_nodes_ready(kubeconfig: Path) -> None:
    """Send heartbeats as a kubelet does. Without them, the control plane gives a node up after 50 s."""
    async with KubeClient.from_kubeconfig(kubeconfig) as admin:
        while True:
            now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            status = {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now}]}
            for node in ("n0", "n1", "n2"):
                await admin.patch("nodes", node, {"status": status}, subresource="status")
            await asyncio.sleep(HEARTBEAT_SECONDS)


@pytest.mark.tier("ci")
async def test_cli_and_api_list_each_etcd_with_its_failed_members(
    client: Client, terminal: cli.Terminal, apis: Apis, script: Script, kubeconfig: Path
) -> None:
    await fill(kubeconfig)
    cluster = await connect(str(kubeconfig), None)
    runs = TemporalRuns(client, "")
    tools = Toolbox(cluster, Settings(), TemporalIdentity("temporal", "default"), runs)
    step = SurveyActivities(tools).survey_etcd
    heartbeats = asyncio.create_task(keep_nodes_ready(kubeconfig))
    try:
        async with Worker(client, task_queue=script.queue, workflows=[SurveyEtcd], activities=[step]):
            await until_polled(client, script.queue)
            people = await terminal("survey", "--wide")
            of_one = await terminal("survey", "--user-cluster", "lost", "--json")
            answer = await apis.one().get("/v1/etcd-clusters?node=dead&failed=true", "reader")
            password = httpx.BasicAuth("", apis.secrets["reader"])
            page = await apis.one().get("/etcd-clusters?failed=true", None, auth=password)
            invalid = await apis.one().get("/v1/etcd-clusters?nodes=dead", "reader")
    finally:
        heartbeats.cancel()
        await asyncio.wait({heartbeats})
        await cluster.close()
    assert people.code == 0, people.err
    assert "3 of 3 etcd listed; replacement: 1 no quorum, 1 possible, 1 not needed" in people.err
    heading, lost, hit, healthy, *below = (" ".join(line.split()) for line in people.out.splitlines())
    assert below[-1].startswith("replace-etcd recover --user-cluster lost")
    assert heading.startswith("NAMESPACE")
    assert "1 of 3 kube-etcd-1 on n1: its container is waiting: CrashLoopBackOff; kube-etcd-2" in lost
    assert "no quorum: 2 of 3 members have failed" in lost
    assert "2 of 3 kube-etcd-1 on dead: its node is not Ready" in hit
    assert "possible" in hit
    assert healthy.startswith("healthy kube-etcd Ready, not examined")
    assert "kube-etcd-0 ready on n0, kube-etcd-1 ready on n1, kube-etcd-2 ready on n2" in healthy
    assert [one["namespace"] for one in of_one.json["etcds"]] == ["lost"]
    assert answer.status_code == 200, answer.text
    found = answer.json()
    assert [(one["namespace"], one["replacement"]) for one in found["etcds"]] == [("hit", "possible")]
    assert (found["seen"], found["not_seen"]) == (3, [])
    assert (found["not_examined"], "healthy" in found) == (1, False)
    assert invalid.status_code == 422
    assert page.status_code == 200, page.text
    assert "2 of 3 etcd listed; replacement: 1 no quorum, 1 possible" in page.text
    assert "<div>kube-etcd-1 on dead: its node is not Ready</div>" in page.text
    assert "healthy/kube-etcd" not in page.text


async def test_api_reports_that_no_worker_is_running(apis: Apis) -> None:
    answer = await apis.one(queue="nobody-polls-this").get("/v1/etcd-clusters")
    assert answer.status_code == 503
    assert "no worker polls the task queue nobody-polls-this" in answer.json()["detail"]

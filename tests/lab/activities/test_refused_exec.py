"""If an exec is refused, the plan quotes the refusal and gives the remedy."""

from datetime import UTC, datetime
from pathlib import Path

import aiohttp
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from lab.control_plane import ControlPlane
from lab.kubeconfig import Access, read_kubeconfig
from replace_etcd.diagnosis.observation.access import ReachedBy
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.etcd.health import read_statuses
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.kubernetes.cluster import AdminCluster
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.models.plan import Check
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.replacement.preflight.attempt import PreflightAttempt
from replace_etcd.replacement.preflight.facts import Manifest, Unfinished
from replace_etcd.replacement.preflight.members import judge_members
from replace_etcd.replacement.preflight.procedures.runbook import PlannedRunbook
from replace_etcd.runs.toolbox import Toolbox
from tests.support.activity_harness import IDENTITY, SETTINGS, ScriptedRuns
from tests.support.kubernetes.exec_node import node
from tests.support.lab.scratch_namespace import ScratchNamespace
from tests.support.rights.limited_worker import grant, worker

__all__ = ["node", "worker"]

POD = "kube-etcd-0"
pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.needs("kubernetes"),
]


async def access(cluster: AdminCluster, scratch: ScratchNamespace, node: str) -> Check:
    """What the plan says of the access to a member whose container runs."""
    await scratch.pod(POD, nodeName=node)
    running = {"name": "main", "state": {"running": {}}, "ready": True, "restartCount": 0}
    status = {"containerStatuses": [running | {"image": "", "imageID": ""}]}
    pod = await scratch.client.patch("pods", POD, {"status": status}, scratch.namespace, subresource="status")
    tools = Toolbox(cluster, SETTINGS, IDENTITY, ScriptedRuns())
    attempt = PreflightAttempt(tools, ReplacementRequest(user_cluster=scratch.namespace))
    stateful_set = StatefulSet({"metadata": {"name": "etcd", "namespace": scratch.namespace}, "spec": {}})
    objects = Observation(stateful_set, [MemberEvidence(POD, "main", Pod(pod))], datetime.now(UTC))
    answers = await read_statuses(Survivors(tools), ReachedBy(scratch.namespace, "main", None), [POD])
    manifest = Manifest(stateful_set, "main")
    etcd = await judge_members(
        attempt, manifest, PlannedRunbook(), Unfinished(), objects.with_answers(answers)
    )
    check = etcd.checks[-1]
    assert (check.name, "quorum" in check.evidence) == ("access to etcd", False)
    return check


async def test_missing_exec_right_is_reported(
    worker: AdminCluster, scratch: ScratchNamespace, node: str
) -> None:
    await grant(scratch, [Right("get", "", "pods")])
    check = await access(worker, scratch, node)
    said = f'pods "{POD}" is forbidden: User "{scratch.namespace}" cannot get resource "pods/exec"'
    assert said in check.evidence
    assert check.remedy.startswith("grant get and create on pods/exec")


async def without_websockets(request: web.BaseRequest, server: Access) -> web.Response:
    """A reverse proxy as it is set up for pages: it does not pass `Upgrade` on."""
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=server.context)) as session,
        session.request(
            request.method, f"{server.server}{request.path_qs}", data=await request.read()
        ) as answer,
    ):
        return web.Response(status=answer.status, body=await answer.read(), content_type=answer.content_type)


async def test_proxy_without_websocket_support_is_reported(
    control_plane: ControlPlane, scratch: ScratchNamespace, node: str, tmp_path: Path
) -> None:
    server = read_kubeconfig(control_plane.kubeconfig)
    async with RawTestServer(lambda request: without_websockets(request, server)) as proxy:
        content = {
            "clusters": [{"name": "c", "cluster": {"server": f"http://{proxy.host}:{proxy.port}"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c"}}],
            "current-context": "x",
        }
        (tmp_path / "behind-a-proxy").write_text(yaml.safe_dump(content))
        cluster = await connect(str(tmp_path / "behind-a-proxy"), None)
        try:
            check = await access(cluster, scratch, node)
        finally:
            await cluster.close()
    assert "Upgrade request required" in check.evidence
    assert "pass WebSockets" in check.remedy

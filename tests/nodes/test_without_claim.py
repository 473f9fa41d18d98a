"""Data on a hostPath or in an emptyDir, on real kubelets. A spare node is there for the pod to go astray to."""

import asyncio
from contextlib import asynccontextmanager

import pytest
import temporalio.client
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import ActivityInboundInterceptor, Interceptor

from lab import judge
from lab.fixture.names import DATA_DIRECTORY, NAMESPACE, nodes
from lab.fixture.user_cluster import IMAGE
from lab.observe import is_ready
from lab.real_nodes.models import Reset
from tests.nodes.situation import LIMITS
from tests.support.backends.real_nodes import (
    CONTAINER,
    FAILED,
    ON_REAL_NODES,
    eventually,
    reset,
    setting,
)
from tests.support.faults.observations import sightings
from tests.support.product import as_before, nothing_lost, replaced
from tests.support.remedies.commands import carries_out, check_of, paste
from tests.support.replacements.repetition import with_faults_in
from worker import working

pytestmark = [*ON_REAL_NODES, pytest.mark.tier("ci")]
IN_ALL = pytest.mark.tier("all")

PATH = "/mnt/etcd"
POD = "/spec/template/spec"
HOST_PATH = {"hostPath": {"path": PATH, "type": "DirectoryOrCreate"}}
EMPTY_DIR = {"emptyDir": {}}
BOTH = pytest.mark.parametrize("source", [HOST_PATH, EMPTY_DIR], ids=["hostPath", "emptyDir"])
NODES = nodes(4)


async def cluster_on(product, source, *operations):
    """Start a user cluster with its data on this volume, and a writer."""
    volume = setting(f"{POD}/volumes/-", {"name": "data", **source})
    without_claims = {"op": "remove", "path": "/spec/volumeClaimTemplates"}
    await reset(product, Reset(patch=[without_claims, volume, *operations]))
    await product.lab.start_traffic()


async def damage(product, member=FAILED):
    """Damage a member's log, and return its pod."""
    await product.lab.destroy_other(
        NAMESPACE, member, container="kube-etcd", directory=DATA_DIRECTORY, fault="corrupt-wal"
    )
    return await product.backend.until_waiting("CrashLoopBackOff", member)


def choice_for(volume):
    """No run can compare or keep the damaged data in an emptyDir, so a person has to give that data up."""
    return {"source": "kube-etcd-0"} if "emptyDir" in volume else {}


class Pause(temporalio.client.Interceptor, Interceptor):
    """Withholds the result of one step until `resume` is set."""

    def __init__(self, step):
        self.step, self.reached, self.resume = step, asyncio.Event(), asyncio.Event()

    def intercept_activity(self, next):
        pause = self

        class Pausing(ActivityInboundInterceptor):
            async def execute_activity(self, input):
                result = await super().execute_activity(input)
                if input.fn.__name__ == pause.step:
                    pause.reached.set()
                    await pause.resume.wait()
                return result

        return Pausing(next)


@asynccontextmanager
async def paused_after(product, step, **fields):
    """Run a replacement in this process up to a step; the product's own worker is stopped, and stays so."""
    await product.worker.kill()
    pause = Pause(step)
    client = await temporalio.client.Client.connect(
        product.temporal.address, data_converter=pydantic_data_converter, interceptors=[pause]
    )
    async with working(client, await product.toolbox()):
        handle = await product.start(limits=LIMITS, **fields)

        async def has_paused():
            progress = await product.progress(handle)
            assert not any([progress.outcome, progress.waiting_for]), progress.reason
            return pause.reached.is_set()

        await eventually(has_paused, step)
        try:
            yield handle, pause
        finally:
            pause.resume.set()


async def finished(product, handle):
    """Return the result of a run that must not hold."""

    async def has_ended():
        progress = await product.progress(handle)
        assert not progress.waiting_for, progress.reason
        return progress.outcome

    await eventually(has_ended, "the end of the run")
    return await product.result(handle)


async def stays_where_it_was(product, old, source):
    """The new pod is on the old pod's node, no rollout waits for it, and only an emptyDir keeps `existing`."""
    pod = await product.backend.pod(old["metadata"]["name"])
    revision = (await product.stateful_set())["status"]["updateRevision"]
    assert pod["metadata"]["uid"] != old["metadata"]["uid"]
    assert (pod["spec"]["nodeName"], is_ready(pod)) == (old["spec"]["nodeName"], True)
    assert pod["metadata"]["labels"]["controller-revision-hash"] == revision
    state = "new" if "hostPath" in source else "existing"
    assert f"--initial-cluster-state={state}" in pod["spec"]["containers"][0]["args"]


async def judgement(product):
    """The lab's judge knows the failed member only if the lab has destroyed it on a claim."""
    await product.lab.stop_traffic()
    evidence, report = await product.lab.evidence(), await product.lab.report()
    restarts = len(judge.restarts(sightings(evidence), FAILED))
    return report.model_copy(
        update={"judgement": report.judgement.model_copy(update={"survivor_restarts": restarts})}
    )


@BOTH
async def test_rollback_leaves_the_failed_pod_and_the_next_run_replaces_it_on_its_node(product, source):
    await cluster_on(product, source)
    used = {(await product.backend.pod(f"kube-etcd-{ordinal}"))["spec"]["nodeName"] for ordinal in range(3)}
    (spare,) = set(NODES) - used
    await product.lab.run_on_node(spare, "mkdir", "-p", f"{PATH}/member/of-an-earlier-member")
    old = await damage(product)
    async with paused_after(product, "take_snapshot", **choice_for(source)) as (handle, pause):
        template = (await product.stateful_set())["spec"]["template"]
        assert "--initial-cluster-state=new" in template["spec"]["containers"][0]["args"]
        await handle.execute_update("abort", {"by": "ann", "reason": "a test"})
        pause.resume.set()
        with pytest.raises(temporalio.client.WorkflowFailureError):
            await product.result(handle)
        assert (await product.progress(handle)).outcome == "cancelled"
    assert (await product.backend.pod())["metadata"]["uid"] == old["metadata"]["uid"]
    as_before(await product.lab.report())

    steps = ("stop_rollouts", "recreate_failed_pod", "adopt_replaced_pod")
    async with with_faults_in(product, *steps, snapshot_dir=product.directory / "snapshots"):
        result = await finished(product, await product.start(limits=LIMITS, **choice_for(source)))
    replaced(result, await judgement(product))
    await stays_where_it_was(product, old, source)
    assert await product.lab.run_on_node(spare, "ls", f"{PATH}/member") == "of-an-earlier-member\n"
    assert result.snapshot is not None


@IN_ALL
async def test_terminated_run_is_resumed_when_the_new_member_has_its_data_in_memory(product):
    source = {"emptyDir": {"medium": "Memory"}}
    await cluster_on(product, source)
    old = await damage(product)
    async with paused_after(product, "wait_for_voter", **choice_for(source)) as (handle, _):
        await handle.terminate("a test")
    await product.worker.start()
    result = await finished(product, await product.start(limits=LIMITS))
    replaced(result, await judgement(product))
    await stays_where_it_was(product, old, source)


@IN_ALL
async def test_host_path_is_replaced_in_place_if_the_pod_fits_only_on_its_node(product):
    await cluster_on(
        product,
        HOST_PATH,
        {"op": "remove", "path": f"{POD}/affinity"},
        setting(f"{POD}/nodeSelector", {"kubernetes.io/hostname": NODES[0]}),
        setting(f"{CONTAINER}/volumeMounts/0/subPathExpr", "$(POD_NAME)"),
    )
    old, generation = await damage(product), (await product.stateful_set())["metadata"]["generation"]
    result = await finished(product, await product.start(procedure="in-place", limits=LIMITS))
    replaced(result, await judgement(product))
    await stays_where_it_was(product, old, HOST_PATH)
    assert (await product.stateful_set())["metadata"]["generation"] == generation


@IN_ALL
async def test_terminated_run_is_resumed_where_members_share_a_node_and_a_host_path(product):
    await cluster_on(
        product,
        HOST_PATH,
        {"op": "remove", "path": f"{POD}/affinity"},
        setting(f"{POD}/nodeSelector", {"kubernetes.io/hostname": NODES[0]}),
        setting(f"{CONTAINER}/volumeMounts/0/subPathExpr", "$(POD_NAME)"),
    )
    old = await damage(product)
    mount = {"name": "data", "mountPath": "/data"}
    container = {"name": "backup", "image": IMAGE, "command": ["sleep", "infinity"], "volumeMounts": [mount]}
    volume = {"name": "data", "hostPath": {"path": f"{PATH}/{FAILED}"}}
    spec = {"nodeName": NODES[0], "containers": [container], "volumes": [volume]}
    await product.backend.kube.create("pods", {"metadata": {"name": "backup"}, "spec": spec}, "default")
    refused = await finished(product, await product.start(limits=LIMITS))
    assert "default/backup also uses" in check_of(refused.plan, "no other pod on the volume").evidence
    assert refused.outcome == "refused"

    await product.backend.delete_pod("backup", "default")
    async with paused_after(product, "recreate_failed_pod") as (handle, _):
        await handle.terminate("a test")
    await product.worker.start()
    result = await finished(product, await product.start(limits=LIMITS))
    replaced(result, await judgement(product))
    await stays_where_it_was(product, old, HOST_PATH)
    for member in ("kube-etcd-0", FAILED, "kube-etcd-2"):
        assert await product.lab.run_on_node(NODES[0], "ls", f"{PATH}/{member}/member") == "snap\nwal\n"


@carries_out("replacement.preflight.pod_volume.check_failed_node")
async def test_member_of_a_lost_node_is_removed_before_its_pod_moves(product, tmp_path):
    """The member ends before its node does, which closes the leader's idle connections to the member.

    Otherwise etcd may send the learner's snapshot over such a connection, and wait many minutes for TCP to give up.
    """
    await cluster_on(product, HOST_PATH)
    node = (await damage(product))["spec"]["nodeName"]
    await product.lab.power_off(node)

    async def is_down():
        return not is_ready(await product.backend.kube.get("nodes", node))

    await eventually(is_down, f"{node} to be NotReady")
    refused = await finished(product, await product.start(limits=LIMITS))
    await paste(check_of(refused.plan, "data on a failed node").commands, product.lab.kubeconfig, tmp_path)
    handle = await product.start(limits=LIMITS)

    async def asks():
        progress = await product.progress(handle)
        assert not progress.outcome, progress.reason
        return progress.waiting_for

    await eventually(asks, "the question about the node")
    await handle.execute_update("confirm_node_down", {"by": "ann", "reason": "it is off"})
    await product.until_step_done(handle, "delete_pod_of_dead_node")
    result = await finished(product, handle)
    assert result.outcome == "replaced", result.reason
    nothing_lost(await judgement(product))
    assert (await product.backend.pod())["spec"]["nodeName"] != node

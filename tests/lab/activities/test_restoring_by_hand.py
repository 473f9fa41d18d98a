"""The record's commands of kubectl, on a real control plane: they start no script and restart no running pod."""

import json

import pytest

from replace_etcd.kubernetes.edits.cordon import HOLDER_PREFIX
from replace_etcd.kubernetes.edits.halted_rollout import SET_MEANWHILE
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.record.by_hand import instructions
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import TAKEN_BY_HAND
from replace_etcd.models.target import Survivor
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.settings import Settings
from tests.support.doubles.records import record
from tests.support.lab.kubectl import KubectlError
from tests.support.lab.kubelet import Kubelet
from tests.support.lab.scratch_namespace import flag_of, pod_spec, uid_of
from tests.support.remedies.commands import paste
from tests.support.replacements.by_hand import kubectl_part
from tests.support.scripted.script import TARGET

pytestmark = [pytest.mark.tier("ci"), pytest.mark.needs("kubectl")]
RECORD = Settings().record
NEW, EXISTING = (f"--initial-cluster-state={state}" for state in ("new", "existing"))
ETCD = {"command": ["/usr/local/bin/etcd"], "args": [NEW]}
HOOK = {"preStop": {"exec": {"command": ["/prestop.sh"]}}}
LIFECYCLE = "/spec/template/spec/containers/0/lifecycle"
PAUSED = {"type": "RollingUpdate", "rollingUpdate": {"partition": 3}}
OTHER = {"name": "other", "image": "example.com/image:1"}


class Drained:
    """A runbook that has edited the StatefulSet, cordoned the only node, and deleted etcd-1."""

    def __init__(self, scratch, kubeconfig, home):
        self.scratch, self._kubeconfig, self._home = scratch, kubeconfig, home

    async def begin(self, spec, *, edits_flag=True, holders=()):
        scratch = self.scratch
        self.node = await scratch.node()
        template = {"metadata": {"labels": {"app": "etcd"}}, "spec": spec | scratch.on_own_nodes()}
        before = await scratch.running_set(template=template, podManagementPolicy="Parallel")
        edited = await scratch.set_flag("existing" if edits_flag else "new", ON_DELETE)
        await scratch.settled()
        annotations = {f"{HOLDER_PREFIX}{name}": "cordoned" for name in (scratch.namespace, *holders)}
        cordon = {"metadata": {"annotations": annotations}, "spec": {"unschedulable": True}}
        await scratch.client.patch("nodes", self.node, cordon)
        await scratch.until(lambda node: bool(node["spec"].get("taints")), "nodes", self.node, namespace="")
        await self.recreate("etcd-1", before)
        flag = FlagPlace(
            pointer="/spec/template/spec/containers/0/args/0",
            original=NEW,
            existing=EXISTING if edits_flag else NEW,
        )
        fields = {
            "user_cluster": scratch.namespace,
            "replica": "etcd-1",
            "survivors": [Survivor(pod=pod, pod_uid=pod, member_id=pod) for pod in ("etcd-0", "etcd-2")],
            "stateful_set_uid": uid_of(edited),
            "flag": flag,
            "node": self.node,
        }
        self.record = record(Phase.DRAINING, target=TARGET.model_copy(update=fields), backup=None)
        await scratch.create("configmaps", {"metadata": {"name": RECORD}, "data": self.record.to_data()})

    async def recreate(self, pod, before):
        await self.scratch.client.delete("pods", pod, self.scratch.namespace)
        await self.scratch.until_replaced(pod, before)

    async def restore(self):
        await paste([kubectl_part(instructions(self.record, Settings()))], self._kubeconfig, self._home)

    async def state(self):
        """Return the template's flag, the update strategy, and whether the node is cordoned."""
        assert TAKEN_BY_HAND not in (await self.scratch.get("configmaps", RECORD))["data"]
        spec = (await self.scratch.get("statefulsets", "etcd"))["spec"]
        node = await self.scratch.client.get("nodes", self.node)
        return flag_of(spec["template"]), spec["updateStrategy"]["type"], "unschedulable" in node["spec"]


@pytest.fixture
async def run(scratch, control_plane, tmp_path):
    async with Kubelet(scratch.client, scratch.namespace):
        yield Drained(scratch, control_plane.kubeconfig, tmp_path)


async def test_everything_is_restored_if_the_pod_runs_only_etcd(run):
    await run.begin(pod_spec(container=ETCD))
    before = await run.scratch.pods()
    await run.restore()
    assert await run.state() == ("new", "RollingUpdate", False)
    after = await run.scratch.settled()
    assert [name for name in before if uid_of(after[name]) != uid_of(before[name])] == ["etcd-1"]
    assert flag_of(after["etcd-1"]) == "new"


@pytest.mark.parametrize(
    "spec",
    [
        pytest.param(pod_spec(container=ETCD | {"command": ["/opt/etcd/entrypoint.sh"]}), id="start script"),
        pytest.param(pod_spec(container={"args": [NEW]}), id="entrypoint of the image"),
        pytest.param(pod_spec(container=ETCD | {"lifecycle": HOOK}), id="hook"),
        pytest.param(pod_spec(container=ETCD, initContainers=[OTHER]), id="init container"),
        pytest.param({"containers": [*pod_spec(container=ETCD)["containers"], OTHER]}, id="sidecar"),
    ],
)
async def test_cordon_stays_if_the_waiting_pod_runs_more_than_etcd(run, spec):
    await run.begin(spec, edits_flag=False)
    await run.restore()
    assert await run.state() == ("new", "RollingUpdate", True)


async def test_waiting_survivor_with_the_edited_template_keeps_strategy_and_cordon(run):
    await run.begin(pod_spec(container=ETCD))
    await run.recreate("etcd-2", await run.scratch.pods())
    await run.restore()
    assert await run.state() == ("new", "OnDelete", True)


@pytest.mark.parametrize(
    "theirs", [{"postStart": HOOK["preStop"]}, {"preStop": {"exec": {"command": ["/new"]}}}]
)
async def test_hook_and_strategy_that_somebody_has_set_meanwhile_stay(run, theirs):
    await run.begin(pod_spec(container=ETCD))
    flag = run.record.target.flag.model_copy(update={"lifecycles": {LIFECYCLE: HOOK}})
    run.record = run.record.model_copy(update={"target": run.record.target.model_copy(update={"flag": flag})})
    edit = [added(LIFECYCLE, theirs), added("/spec/updateStrategy", PAUSED)]
    await run.scratch.client.patch("statefulsets", "etcd", edit, run.scratch.namespace)
    await run.restore()
    found = await run.scratch.get("statefulsets", "etcd")
    assert found["spec"]["template"]["spec"]["containers"][0]["lifecycle"] == HOOK | theirs
    assert await run.state() == ("new", "OnDelete", True)
    assert json.loads(found["metadata"]["annotations"][SET_MEANWHILE])["rollingUpdate"]["partition"] == 3


async def test_strategy_that_somebody_has_set_meanwhile_is_restored(run):
    await run.begin(pod_spec(container=ETCD))
    note = {"metadata": {"annotations": {SET_MEANWHILE: json.dumps(PAUSED)}}}
    await run.scratch.client.patch("statefulsets", "etcd", note, run.scratch.namespace)
    await run.restore()
    found = await run.scratch.get("statefulsets", "etcd")
    assert found["spec"]["updateStrategy"]["rollingUpdate"]["partition"] == 3
    assert SET_MEANWHILE not in found["metadata"].get("annotations", {})


async def test_cordon_of_another_run_stays(run):
    await run.begin(pod_spec(container=ETCD), edits_flag=False, holders=["another"])
    await run.restore()
    assert await run.state() == ("new", "RollingUpdate", True)


async def test_outdated_instructions_change_nothing(run):
    await run.begin(pod_spec(container=ETCD))
    removing = run.record.model_copy(update={"phase": Phase.REMOVING, "furthest": Phase.REMOVING})
    await run.scratch.client.patch("configmaps", RECORD, {"data": removing.to_data()}, run.scratch.namespace)
    with pytest.raises(KubectlError, match=r"\nThe run has advanced"):
        await run.restore()
    assert await run.state() == ("existing", "OnDelete", True)

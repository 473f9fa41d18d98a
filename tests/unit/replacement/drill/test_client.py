"""The drill's client changes only its own Pods and its Job, makes each Pod harmless, and gives way to a real run."""

from types import SimpleNamespace

import pytest

from replace_etcd.kubernetes.cluster import CONFIG_MAP, JOB, NODE, POD
from replace_etcd.kubernetes.drill_pod import JOB_NAME, drill_pod
from replace_etcd.kubernetes.edits.drain import drain_verdicts
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.trial_pod import delete_left_over_and_drill
from replace_etcd.kubernetes.pods.utility_pod import uses_data
from replace_etcd.models.errors import Forbidden, NotTried, PreconditionFailed
from replace_etcd.replacement.drill.cluster import DrillCluster, Interrupted
from replace_etcd.settings import Settings
from tests.support.scripted.script import TARGET
from tests.unit.wiring.memory_cluster import MemoryCluster

NAMESPACE = TARGET.user_cluster
VOLUMES = {
    "data": {"persistentVolumeClaim": {"claimName": TARGET.claim}},
    "host": {"hostPath": {"path": "/disk"}},
    "share": {"nfs": {"server": "files", "path": "/"}},
    "scratch": {"emptyDir": {}},
}
CONTAINER = {"name": "a", "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in VOLUMES]}
OURS = Pod(
    {
        "metadata": {"name": "utility", "namespace": NAMESPACE, "labels": {"app": "etcd", "team": "a"}},
        "spec": {
            "nodeName": TARGET.node,
            "priorityClassName": "critical",
            "initContainers": [CONTAINER],
            "containers": [CONTAINER],
            "volumes": [{"name": name, **source} for name, source in VOLUMES.items()],
        },
    }
)


class Server(MemoryCluster):
    """Lists the changes that were no dry runs. `denies` decides about each creation."""

    def __init__(self):
        self.changes = []
        super().__init__(lambda verb, kind, *_, **__: self.changes.append((verb, kind.kind)))
        self.has_controllers = False
        self.denies = lambda _: False

    async def create(self, kind, *arguments, **options):
        if self.denies(kind):
            raise Forbidden(403, "Forbidden", "the policy says no")
        return await super().create(kind, *arguments, **options)

    async def patch(self, *arguments, dry_run=False):
        return None if dry_run else await super().patch(*arguments)

    async def replace(self, *arguments, dry_run=False):
        return None if dry_run else await super().replace(*arguments)

    async def delete(self, *arguments, dry_run=False, **options):
        return None if dry_run else await super().delete(*arguments, **options)

    async def evict(self, *arguments, dry_run=False, **options):
        return None if dry_run else await super().evict(*arguments, **options)


@pytest.fixture
def tools():
    return SimpleNamespace(cluster=Server(), settings=Settings())


@pytest.fixture
def client(tools):
    return DrillCluster(tools, NAMESPACE, [])


def named(name):
    return {"metadata": {"name": name, "namespace": NAMESPACE}}


async def test_every_change_of_another_object_is_a_dry_run(tools, client):
    member = tools.cluster.put(POD, named("etcd-0"))
    tools.cluster.put(NODE, {"metadata": {"name": "node-1"}})
    await client.create(CONFIG_MAP, named("record"), NAMESPACE)
    await client.patch(NODE, "node-1", None, [{"op": "add", "path": "/spec", "value": {}}])
    await client.replace(POD, member)
    await client.evict(NAMESPACE, member.name, uid=member.uid, dry_run=False)
    await client.delete(POD, member.name, NAMESPACE, uid=member.uid, grace=0)
    await client.end_turn()
    assert tools.cluster.changes == []


async def test_a_job_that_expires_owns_each_pod(tools, client):
    pod = await client.create(POD, OURS, NAMESPACE)
    job = await tools.cluster.get(JOB, JOB_NAME, NAMESPACE)
    assert [owner.uid for owner in pod.owners] == [job.uid]
    assert (job["spec"]["parallelism"], job["spec"]["ttlSecondsAfterFinished"]) == (0, 0)
    assert job["spec"]["activeDeadlineSeconds"]
    await client.delete(POD, pod.name, NAMESPACE, uid=pod.uid, grace=0)
    await client.end_turn()
    assert tools.cluster.objects == {}


async def test_no_pod_is_created_without_the_job(tools, client):
    tools.cluster.denies = lambda kind: kind == JOB
    with pytest.raises(PreconditionFailed, match="the policy says no"):
        await client.create(POD, OURS, NAMESPACE)
    assert tools.cluster.changes == []


async def test_a_pod_that_is_refused_only_in_the_drills_form_is_not_tried(tools, client):
    tools.cluster.denies = lambda kind: kind == POD
    with pytest.raises(NotTried):
        await client.create(POD, OURS, NAMESPACE)
    assert tools.cluster.changes == []


@pytest.mark.parametrize("suffix", ["", "-recovery"])
async def test_no_pod_is_created_once_a_run_has_a_record(tools, client, suffix):
    tools.cluster.put(CONFIG_MAP, named(tools.settings.record + suffix))
    with pytest.raises(Interrupted, match="is unfinished"):
        await client.create(POD, OURS, NAMESPACE)
    assert tools.cluster.changes == []


async def test_the_preflight_of_a_replacement_ends_the_drill(tools, client):
    await client.create(POD, OURS, NAMESPACE)
    await delete_left_over_and_drill(tools, NAMESPACE)
    assert tools.cluster.objects == {}
    with pytest.raises(Interrupted, match="is deleted"):
        await client.renew()


async def test_a_drills_pod_blocks_neither_a_drain_nor_a_wipe(tools):
    pod = drill_pod(OURS, [])
    assert (uses_data(OURS, TARGET), uses_data(pod, TARGET)) == (True, False)
    assert await drain_verdicts(tools, [pod], delete_emptydir_data=False, force=False, skip=set()) == ([], [])


def test_a_pod_can_write_only_to_volumes_of_its_own():
    pod = drill_pod(OURS, [])
    for container in pod.all_containers:
        assert [mount.name for mount in container.mounts if not mount.json.get("readOnly")] == ["scratch"]
    assert pod.volumes[0].json["persistentVolumeClaim"]["readOnly"] is True


def test_a_pod_preempts_nothing_and_has_a_name_that_no_run_uses():
    pod = drill_pod(OURS, [])
    assert (pod.name, "priorityClassName" in pod.spec) == ("utility-drill", False)


@pytest.mark.parametrize(
    ("selectors", "kept"),
    [
        ([{"app": "etcd"}], {"team"}),
        ([{"app": "etcd"}, {"team": "a"}], set()),
        ([{"app": "etcd", "role": "other"}, {}], {"app", "team"}),
    ],
)
def test_a_pod_keeps_only_the_labels_by_which_no_service_selects_it(selectors, kept):
    labels = drill_pod(OURS, selectors).labels
    assert {key for key, _ in labels.items() & OURS.labels.items()} == kept

"""What webhooks, SELinux, GitOps and limits of a cluster mean for a recovery."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from replace_etcd.diagnosis.observation.value import Observation
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.edits.field_owners import healers_of
from replace_etcd.kubernetes.objects import ConfigMap, Container, Node, Pod, PodTemplate, StatefulSet
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.recovery.replicas import _relabels
from replace_etcd.recovery.target import _check_healers
from replace_etcd.recovery.volumes.pod import recovery_pod, volume_source
from replace_etcd.recovery.volumes.pods import _can_be_used
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.settings import Settings
from tests.unit.recovery.targets import target

TEMPLATE = {"containers": [{"name": "etcd", "image": "etcd"}]}
RECORD = ConfigMap({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "record", "uid": "uid"}})
MEMBER = target().members[0]


def running_pod():
    pod = recovery_pod(target(), MEMBER, PodTemplate({"spec": TEMPLATE}), Settings(), RECORD)
    pod["status"] = {"phase": "Running"}
    pod["spec"]["nodeName"] = "node-1"
    return pod


def test_pod_with_the_snapshot_stays_although_a_webhook_has_put_its_volume_first():
    pod = running_pod()
    pod["spec"]["volumes"].insert(0, {"name": "istio-envoy", "emptyDir": {}})
    assert _can_be_used(pod, volume_source(MEMBER, Settings()))
    assert not _can_be_used(pod, {"emptyDir": {}})


def test_etcd_in_a_recovery_pod_gets_the_variable_for_its_architecture_and_no_option():
    architecture = {"name": "ETCD_UNSUPPORTED_ARCH", "value": "arm64"}
    option = {"name": "ETCD_NAME", "value": "etcd-0"}
    template = PodTemplate(
        {"spec": {"containers": [TEMPLATE["containers"][0] | {"env": [architecture, option]}]}}
    )
    _, etcd = recovery_pod(target(), MEMBER, template, Settings(), RECORD)["spec"]["containers"]
    assert (architecture in etcd["env"], option in etcd["env"]) == (True, False)


def test_autoscalers_keep_the_node_of_a_recovery_pod():
    annotations = running_pod()["metadata"]["annotations"]
    assert annotations["cluster-autoscaler.kubernetes.io/safe-to-evict"] == "false"
    assert annotations["karpenter.sh/do-not-disrupt"] == "true"


async def test_time_limit_of_a_copy_grows_with_the_data():
    limits = []

    async def execute(*_, seconds):
        limits.append(seconds)
        return CommandResult(f"{20 * 10**9}\n0\n\n", "", 0)

    tools = SimpleNamespace(cluster=SimpleNamespace(execute=execute), settings=None)
    volume = MemberVolume(tools, target(), MEMBER, Pod(running_pod()))
    await volume.inspect()
    await volume.copy_to(SCRATCH)
    assert limits == [900, 4900]


async def test_limit_of_ephemeral_storage_counts_although_the_disk_has_room():
    async def execute(_namespace, _pod, _container, command, *, seconds):
        free = f"Filesystem 1024-blocks Used Available Capacity Mounted\ndisk {2**30} 0 {2**30} 0% /\n"
        return CommandResult(free if "df -Pk" in command[2] else "0\t.\n", "", 0)

    tools, pod = SimpleNamespace(cluster=SimpleNamespace(execute=execute), settings=None), running_pod()
    await MemberVolume(tools, target(), MEMBER, Pod(pod)).must_have_room(SCRATCH, 2**31)
    for container in pod["spec"]["containers"]:
        container["resources"] = {"limits": {"ephemeral-storage": "1Gi"}}
    with pytest.raises(PreconditionFailed, match="the ephemeral storage of pod etcd-utility-recovery-0"):
        await MemberVolume(tools, target(), MEMBER, Pod(pod)).must_have_room(SCRATCH, 2**31)


@pytest.mark.parametrize(
    ("system", "level", "is_running", "expected"),
    [
        ("Bottlerocket OS 1.40 (aws-k8s-1.33)", "", True, True),
        ("Bottlerocket OS 1.40 (aws-k8s-1.33)", "s0:c1,c2", True, False),
        ("Bottlerocket OS 1.40 (aws-k8s-1.33)", "", False, False),
        ("Ubuntu 24.04", "", True, False),
    ],
)
def test_second_pod_would_relabel_the_volume_of_a_running_member(system, level, is_running, expected):
    pod = {"spec": TEMPLATE | {"securityContext": {"seLinuxOptions": {"level": level}}}}
    replica = SimpleNamespace(pod=Pod(pod), is_running=is_running, container="etcd")
    assert _relabels(Node({"status": {"nodeInfo": {"osImage": system}}}), replica) is expected


def test_tool_that_applies_on_the_client_is_named_with_its_pause():
    marks = {"argocd.argoproj.io/tracking-id": "shop:apps/StatefulSet:shop/etcd"}
    stateful_set = StatefulSet(
        {
            "metadata": {"name": "etcd", "namespace": "shop", "annotations": marks},
            "spec": {"template": {"spec": TEMPLATE}, "updateStrategy": {}},
        }
    )
    observed = Observation(
        stateful_set, [], datetime.now(UTC), container=Container({"name": "etcd", "env": []})
    )
    planned = target().model_copy(update={"healers": healers_of(stateful_set)})
    (warning,) = _check_healers(observed, planned, is_repair=False)
    assert "argocd app set shop " in warning.remedy

"""Without a quorum, the advice has each failed member's whole remedy, restarts no survivor, and deletes no data."""

from copy import deepcopy
from dataclasses import replace

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.kubernetes.kubectl_commands import delete_pod
from replace_etcd.models.etcd_diagnosis import ActionKind, Cure
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.observations import observation

RECOVER = "replace-etcd recover --user-cluster tenant --stateful-set etcd"
ON_CLAIM = {"persistentVolumeClaim": {"claimName": "data"}}
PROBE = {"readinessProbe": {"httpGet": {"path": "/health", "port": 2381}}}
HOOK = {"lifecycle": {"preStop": {"exec": {"command": ["/prestop.sh"]}}}}


def without_quorum(fates, policy="Parallel", volume=ON_CLAIM, **container):
    """Return the observation of pods that have a claim and a memory limit. Only a healthy member's pod is Ready."""
    observed = observation(fates)
    etcd = {
        "name": "etcd",
        "args": ["--data-dir=/data/etcd"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "resources": {"limits": {"memory": "1Gi"}},
        **container,
    }
    members = []
    for member, fate in zip(observed.members, fates, strict=True):
        pod = deepcopy(member.pod)
        pod["spec"] |= {"containers": [etcd], "volumes": [{"name": "data", **volume}]}
        pod["status"]["conditions"] = [{"type": "Ready", "status": str(fate == "healthy")}]
        members.append(replace(member, pod=pod, claims=[{"metadata": {"name": "data"}}]))
    spec = {"podManagementPolicy": policy, "updateStrategy": {"type": "RollingUpdate"}}
    stateful_set = {**ex.STATEFUL_SET, "spec": observed.stateful_set["spec"] | spec}
    return replace(observed, members=members, stateful_set=stateful_set)


def deleted_pods(way_out):
    pods = [f"etcd-{number}" for number in range(3)]
    return [pod for pod in pods if delete_pod("tenant", pod) in way_out.typed_commands]


def test_advice_has_the_whole_remedy_and_then_the_recovery():
    diagnosis = assess(without_quorum(["healthy", "out of memory", "damaged"]))
    remedy = diagnosis.of("etcd-1").way_out
    advice = diagnosis.next.way_out
    assert (diagnosis.cure, diagnosis.next.kind) == (Cure.RESTORE, ActionKind.REPAIR)
    assert advice.commands == [*remedy.commands, RECOVER]
    assert f"etcd-1: {remedy.sentence}." in advice.sentence
    assert advice.sentence.endswith("recover the cluster with the last command")
    assert advice.afterwards == "then set updateStrategy back to RollingUpdate once every member is healthy"
    assert deleted_pods(advice) == ["etcd-1"]


def test_edit_that_two_members_need_is_made_once_and_starts_no_rollout():
    advice = assess(without_quorum(["healthy", "out of memory", "out of memory"])).next.way_out
    edit, *others = advice.typed_commands
    assert edit.change["spec"]["updateStrategy"]["type"] == "OnDelete"
    assert [*map(str, others)] == [
        "kubectl -n tenant delete pod etcd-1",
        "kubectl -n tenant delete pod etcd-2",
        RECOVER,
    ]


def test_remedy_without_commands_leaves_only_the_recovery():
    advice = assess(without_quorum(["healthy", "image", "damaged"])).next.way_out
    assert (advice.commands, advice.afterwards) == ([RECOVER], "")
    assert advice.sentence.endswith("recover the cluster")


@pytest.mark.parametrize(
    ("shape", "why"),
    [
        (HOOK, "its preStop hook"),
        ({"volume": {"emptyDir": {}}}, "its data would be deleted"),
        ({"policy": "OrderedReady", **PROBE}, "only when the pods before it are Ready"),
    ],
)
def test_pod_is_not_deleted_if_its_data_or_its_return_is_at_risk(shape, why):
    diagnosis = assess(without_quorum(["healthy", "out of memory", "damaged"], **shape))
    advice = diagnosis.next.way_out
    assert deleted_pods(advice) == deleted_pods(diagnosis.of("etcd-1").way_out) == []
    assert why in advice.sentence
    assert advice.commands == [*map(str, advice.typed_commands)]
    assert [each.kind for each in advice.typed_commands] == ["patch", "ours"]


@pytest.mark.parametrize(
    ("fates", "container", "deleted"),
    [
        (["out of memory", "healthy", "out of memory"], PROBE, ["etcd-0"]),
        (["healthy", "out of memory", "out of memory"], {}, ["etcd-1"]),
    ],
)
def test_ordered_pod_is_deleted_only_if_the_stateful_set_creates_it_again(fates, container, deleted):
    advice = assess(without_quorum(fates, "OrderedReady", **container)).next.way_out
    assert deleted_pods(advice) == deleted

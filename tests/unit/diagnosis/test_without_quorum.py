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
    return replace(observed, members=members, stateful_set=stateful_set, container=etcd)


def deleted_pods(way_out):
    pods = [f"etcd-{number}" for number in range(3)]
    return [pod for pod in pods if delete_pod("tenant", pod) in way_out.typed_commands]


def test_advice_has_the_whole_remedy_and_only_quotes_the_recovery():
    diagnosis = assess(without_quorum(["healthy", "out of memory", "damaged"]))
    remedy = diagnosis.of("etcd-1").way_out
    advice = diagnosis.next.way_out
    assert (diagnosis.cure, diagnosis.next.kind) == (Cure.RESTORE, ActionKind.REPAIR)
    assert diagnosis.summary.startswith("etcd-1 is killed because it runs out of memory")
    assert advice.commands == remedy.commands
    assert remedy.sentence in advice.sentence
    assert "set updateStrategy back to RollingUpdate: `kubectl -n tenant patch" in advice.afterwards
    assert advice.afterwards.endswith(f"recover the cluster: `{RECOVER}`")
    assert deleted_pods(advice) == ["etcd-1"]


def test_edit_that_two_members_need_is_made_once_and_starts_no_rollout():
    advice = assess(without_quorum(["healthy", "out of memory", "out of memory"])).next.way_out
    edit, *others = advice.typed_commands
    assert edit.change["spec"]["updateStrategy"]["type"] == "OnDelete"
    assert [*map(str, others)] == [
        "kubectl -n tenant delete pod etcd-1",
        "kubectl -n tenant delete pod etcd-2",
    ]


@pytest.mark.parametrize("size", [1, 3])
def test_update_strategy_is_restored_at_once_if_every_pod_is_restarted(size):
    advice = assess(without_quorum(["out of memory"] * size)).next.way_out
    edit, *deletions, back = advice.typed_commands
    assert edit.change["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] == {
        "memory": "2048Mi"
    }
    assert len(deletions) == len(deleted_pods(advice)) == size
    assert back.change["spec"] == {"updateStrategy": {"type": "RollingUpdate"}}


def test_pod_with_a_hook_is_deleted_only_while_its_container_has_ended():
    advice = assess(without_quorum(["healthy", "out of memory", "damaged"], **HOOK)).next.way_out
    assert deleted_pods(advice) == []
    wait, delete = advice.commands[-1].split(" && ")
    assert wait.startswith("kubectl -n tenant wait pod/etcd-1")
    assert ("CrashLoopBackOff" in wait, delete) == (True, "kubectl -n tenant delete pod etcd-1")


def test_pod_is_not_deleted_if_its_data_would_be_deleted_with_it():
    advice = assess(
        without_quorum(["healthy", "out of memory", "damaged"], volume={"emptyDir": {}})
    ).next.way_out
    assert "do not delete etcd-1, because its data would be deleted" in advice.sentence
    assert [each.kind for each in advice.typed_commands] == ["patch"]


@pytest.mark.parametrize(
    ("fates", "container", "is_recovered"),
    [
        (["out of memory", "healthy", "out of memory"], PROBE, True),
        (["out of memory", "healthy", "damaged"], PROBE, False),
        (["healthy", "out of memory", "out of memory"], {}, False),
    ],
)
def test_recovery_follows_if_ordered_ready_will_hold_a_deleted_pod_back(fates, container, is_recovered):
    advice = assess(without_quorum(fates, "OrderedReady", **container)).next.way_out
    assert advice.commands[-1].endswith(RECOVER) == is_recovered

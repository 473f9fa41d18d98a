"""`diagnose` advises no plain `start` where the plan would refuse it for the sake of data."""

from copy import deepcopy
from dataclasses import replace

import pytest

from replace_etcd.diagnosis.evidence.pod_deletion import why_to_decide
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.etcd_diagnosis import Cause
from tests.unit.diagnosis.observations import observation

MOUNT = {"name": "data", "mountPath": "/data"}
ETCD = {"name": "etcd", "args": ["--data-dir=/data/etcd"], "volumeMounts": [MOUNT]}
START = "replace-etcd start --user-cluster tenant --stateful-set etcd"


def advice_for(volume, env=()):
    observed = observation(["healthy", "damaged", "healthy"])
    etcd, members = ETCD | {"env": [*env]}, []
    for member in observed.members:
        pod = deepcopy(member.pod.json)
        pod["spec"] |= {"containers": [etcd], "volumes": [{"name": "data", **volume}]}
        members.append(replace(member, pod=Pod(pod)))
    stateful_set = observed.stateful_set.with_template(members[0].pod)
    container = members[0].pod.container_spec("etcd")
    return assess(
        replace(observed, members=members, container=container, stateful_set=stateful_set)
    ).next.remedy


def test_damaged_member_in_an_empty_dir_is_replaced_with_a_source():
    assert advice_for({"hostPath": {"path": "/srv"}}).commands == [START]
    assert advice_for({"emptyDir": {}}).commands == [f"{START} --source etcd-0"]


def test_disaster_recovery_is_turned_off_before_a_replacement():
    option = {"name": "ETCD_DISASTER_RECOVERY", "value": "yes"}
    (command,) = advice_for({"persistentVolumeClaim": {"claimName": "data"}}, [option]).commands
    assert "patch statefulset etcd" in command


@pytest.mark.parametrize(
    ("mounts", "is_decided"), [([MOUNT], True), ([MOUNT | {"readOnly": True}], False), ([], False)]
)
def test_empty_dir_without_data_needs_a_decision_if_another_container_writes_to_it(mounts, is_decided):
    pod = Pod({"spec": {"containers": [ETCD, {"name": "backup", "volumeMounts": mounts}]}})
    why = why_to_decide(pod, "etcd", EmptyDir(name="data"), Cause.LOST_DATA)
    assert "container backup" in why if is_decided else not why

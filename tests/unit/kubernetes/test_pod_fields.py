"""Our Pods copy the fields that admission and scheduling need from etcd's pod template."""

from datetime import UTC, datetime

import pytest

from replace_etcd.kubernetes.objects import ConfigMap, Container, Pod, PodTemplate
from replace_etcd.kubernetes.pods.client_pod import client_pod
from replace_etcd.kubernetes.pods.lifecycle import obstacle_of
from replace_etcd.kubernetes.pods.trial_pod import image_trial, trial_pod
from replace_etcd.kubernetes.pods.utility_image import resource_choices, spec_of_utility
from replace_etcd.kubernetes.pods.utility_pod import utility_pod
from replace_etcd.models.plan import Plan
from replace_etcd.replacement.preflight.plan import with_target
from replace_etcd.settings import Settings
from tests.support.scripted.script import TARGET

TAKEN = {
    "serviceAccountName": "etcd",
    "priorityClassName": "high",
    "runtimeClassName": "kata",
    "hostUsers": False,
    "hostNetwork": True,
    "ofALaterRelease": True,
}
OF_TEMPLATE = TARGET.model_copy(
    update={
        "pod_fields": spec_of_utility(PodTemplate({"spec": {**TAKEN, "subdomain": "etcd", "hostPID": True}})),
        "security_contexts": {"pod": {"runAsNonRoot": True}, "container": {"readOnlyRootFilesystem": True}},
        "image_user": 1001,
        "resources": {"requests": {"cpu": "0"}},
        "database_bytes": 4096,
    }
)


@pytest.mark.parametrize(
    "manifest",
    [
        utility_pod(OF_TEMPLATE, Settings(), "run", 1),
        trial_pod(OF_TEMPLATE, Settings()),
        client_pod(OF_TEMPLATE, Settings(), ConfigMap({"metadata": {"name": "record", "uid": "uid"}})),
    ],
    ids=["utility", "trial", "client"],
)
def test_every_pod_has_the_fields_of_the_template(manifest):
    spec = manifest["spec"]
    assert TAKEN.items() <= spec.items()
    assert spec.keys().isdisjoint({"subdomain", "hostPID"})
    assert (spec["securityContext"], spec["automountServiceAccountToken"]) == ({"runAsNonRoot": True}, False)
    assert spec["containers"][0]["securityContext"] == {"readOnlyRootFilesystem": True, "runAsUser": 1001}
    assert spec["containers"][0]["resources"] == {"requests": {"cpu": "0"}}


def test_image_trial_is_the_pod_without_its_identity_its_processes_and_its_data():
    """Pod Security allows root only with `hostUsers`, and a `fileKeyRef` has to name an `emptyDir` of the pod."""
    from_file = {"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "env", "path": "env", "key": "A"}}}
    kept = {"name": "etcd", "image": "etcd", "securityContext": {"runAsUser": 0}, "ofALaterRelease": True}
    etcd = kept | {
        "env": [from_file, {"name": "B", "value": "b"}],
        "ports": [{"hostPort": 2379}],
        "lifecycle": {"postStart": {"exec": {"command": ["join"]}}},
        "restartPolicy": "Never",
        "restartPolicyRules": [{"action": "Restart"}],
        "resources": {"claims": [{"name": "device"}], "limits": {"cpu": "1"}},
    }
    dropped = dict.fromkeys(
        ("hostname", "hostnameOverride", "resourceClaims", "schedulingGroup", "priority"), "x"
    )
    pod = Pod(
        {"spec": {**TAKEN, **dropped, "containers": [etcd], "volumes": [{"name": "env", "emptyDir": {}}]}}
    )
    spec = image_trial(pod, TARGET, Settings(), node="node-1", owner={}).spec
    assert {*TAKEN} - spec.keys() == {"priorityClassName"}
    assert spec.keys().isdisjoint(dropped)
    (container,) = spec["containers"]
    assert kept.items() <= container.items()
    assert container.keys().isdisjoint({"ports", "lifecycle", "restartPolicy", "restartPolicyRules"})
    assert (container["env"], container["resources"]) == (
        [{"name": "B", "value": "b"}],
        {"limits": {"cpu": "1"}},
    )


def why_not_ready(pod):
    return str(obstacle_of(Pod(pod)))


def test_pod_fields_do_not_change_the_target_that_an_approval_is_bound_to():
    plan = with_target(Plan(checks=[], actions=[], made_at=datetime.now(UTC)), OF_TEMPLATE, [])
    assert plan.target.model_dump_json() == TARGET.model_dump_json()
    assert plan.target_for_steps(plan.target) == OF_TEMPLATE


def test_resource_choices_start_at_zero_respect_a_limit_range_and_end_with_etcds_own():
    own = {"requests": {"cpu": "2", "memory": "4Gi"}, "limits": {"memory": "8Gi", "ephemeral-storage": "1Mi"}}
    first, *_, last = resource_choices(PodTemplate(), Container({"resources": own}))
    assert (first, last) == ({"requests": {"cpu": "0", "memory": "0"}, "limits": {"memory": "8Gi"}}, own)
    said = "[minimum memory usage per Container is 1Gi, but request is 0, maximum cpu usage per Pod is 100m.  No limit"
    modest = resource_choices(PodTemplate(), Container({"resources": own}), said)[1]
    assert modest == {"requests": {"cpu": "0", "memory": "1Gi"}, "limits": {"cpu": "100m", "memory": "1Gi"}}
    assert resource_choices(PodTemplate(), Container())[0] == {}


def test_a_pod_that_is_not_scheduled_says_why():
    condition = {"type": "PodScheduled", "reason": "Unschedulable", "message": "1 Too many pods"}
    assert why_not_ready({"status": {"conditions": [condition]}}) == "Unschedulable: 1 Too many pods"

"""Creating, reading, replacing: identity, versions, conflicts, and what the API server fills in or refuses."""

from __future__ import annotations

from typing import Any

import pytest

from lab.kube_client import KubeClient
from tests.support.lab.scratch_namespace import ScratchNamespace, stateful_set

CONFIG = {"metadata": {"name": "c"}, "data": {"a": "1"}}


async def test_a_new_object_has_an_identity(scratch: ScratchNamespace) -> None:
    created = await scratch.create("configmaps", CONFIG)
    metadata = created["metadata"]
    assert {"uid", "resourceVersion", "creationTimestamp"} <= metadata.keys()
    assert metadata["namespace"] == scratch.namespace
    assert (created["kind"], created["apiVersion"]) == ("ConfigMap", "v1")


async def test_duplicate_name_is_refused(scratch: ScratchNamespace) -> None:
    await scratch.create("configmaps", CONFIG)
    error = await scratch.refused(409, scratch.create("configmaps", CONFIG))
    assert error.reason == "AlreadyExists"
    assert error.message == 'configmaps "c" already exists'
    assert error.status["details"] == {"name": "c", "kind": "configmaps"}


async def test_missing_object_is_not_found(scratch: ScratchNamespace) -> None:
    error = await scratch.refused(404, scratch.get("statefulsets", "none"))
    assert error.reason == "NotFound"
    assert error.message == 'statefulsets.apps "none" not found'
    assert error.status["details"] == {"name": "none", "group": "apps", "kind": "statefulsets"}


async def test_a_kind_that_is_not_served_is_not_found(scratch: ScratchNamespace, client: KubeClient) -> None:
    error = await scratch.refused(404, client.request("GET", "/apis/apps/v1/nonsense"))
    assert error.code == 404


async def test_a_namespace_must_exist(scratch: ScratchNamespace, client: KubeClient) -> None:
    error = await scratch.refused(404, client.create("configmaps", CONFIG, "no-such-namespace"))
    assert error.message == 'namespaces "no-such-namespace" not found'


async def test_a_new_object_must_not_carry_a_resource_version(scratch: ScratchNamespace) -> None:
    """It is answered with 500, which a naive retry would repeat for ever."""
    body = {"metadata": {"name": "c", "resourceVersion": "1"}}
    error = await scratch.refused(500, scratch.create("configmaps", body))
    assert "resourceVersion should not be set on objects to be created" in error.message


async def test_uid_and_status_in_a_new_object_are_ignored(scratch: ScratchNamespace) -> None:
    spec = {"minAvailable": 2, "selector": {"matchLabels": {"a": "b"}}}
    metadata = {"name": "p", "uid": "11111111-2222-3333-4444-555555555555", "managedFields": []}
    status = {"disruptionsAllowed": 7, "currentHealthy": 7, "desiredHealthy": 1, "expectedPods": 7}
    created = await scratch.create(
        "poddisruptionbudgets", {"metadata": metadata, "spec": spec, "status": status}
    )
    assert created["metadata"]["uid"] != metadata["uid"]
    assert created["status"]["disruptionsAllowed"] == 0


async def test_a_name_can_be_generated(scratch: ScratchNamespace) -> None:
    created = await scratch.create("configmaps", {"metadata": {"generateName": "x-"}})
    name = created["metadata"]["name"]
    assert name.startswith("x-")
    assert len(name) == 7


async def test_a_bad_name_is_invalid(scratch: ScratchNamespace) -> None:
    error = await scratch.refused(422, scratch.create("configmaps", {"metadata": {"name": "No_Good"}}))
    assert error.reason == "Invalid"
    assert error.status["details"]["causes"][0]["field"] == "metadata.name"


async def test_the_body_must_name_the_namespace_of_the_path(scratch: ScratchNamespace) -> None:
    body = {"metadata": {"name": "c", "namespace": "default"}}
    error = await scratch.refused(400, scratch.create("configmaps", body))
    assert error.reason == "BadRequest"


async def test_a_dry_run_creates_nothing(scratch: ScratchNamespace, client: KubeClient) -> None:
    shown = await client.create("configmaps", CONFIG, scratch.namespace, dryRun="All")
    assert shown["metadata"]["uid"]
    assert await client.find("configmaps", "c", scratch.namespace) is None


async def test_replacing_an_older_version_is_a_conflict(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    first = await scratch.create("configmaps", CONFIG)
    await client.replace("configmaps", first | {"data": {"a": "2"}}, scratch.namespace)
    error = await scratch.refused(
        409, client.replace("configmaps", first | {"data": {"a": "3"}}, scratch.namespace)
    )
    assert error.reason == "Conflict"
    assert error.message == (
        'Operation cannot be fulfilled on configmaps "c": the object has been modified; '
        "please apply your changes to the latest version and try again"
    )


async def test_replacing_a_recreated_object_with_the_old_uid_is_a_conflict(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    first = await scratch.create("configmaps", CONFIG)
    await client.delete("configmaps", "c", scratch.namespace)
    await scratch.create("configmaps", CONFIG)
    body = {"metadata": {"name": "c", "uid": first["metadata"]["uid"]}, "data": {}}
    error = await scratch.refused(409, client.replace("configmaps", body, scratch.namespace))
    assert "Precondition failed: UID in precondition" in error.message


async def test_replacing_without_a_version_wins(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.create("configmaps", CONFIG)
    replaced = await client.replace("configmaps", CONFIG | {"data": {"b": "2"}}, scratch.namespace)
    assert replaced["data"] == {"b": "2"}


async def test_a_change_that_changes_nothing_keeps_the_version(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    first = await scratch.create("configmaps", CONFIG)
    again = await client.patch("configmaps", "c", {"data": {"a": "1"}}, scratch.namespace)
    assert again["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"]


async def test_generation_counts_changes_of_the_spec_alone(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    created = await scratch.stateful_set(replicas=0)
    assert created["metadata"]["generation"] == 1
    labelled = await client.patch(
        "statefulsets", "etcd", {"metadata": {"labels": {"a": "b"}}}, scratch.namespace
    )
    assert labelled["metadata"]["generation"] == 1
    edited = await client.patch("statefulsets", "etcd", {"spec": {"minReadySeconds": 1}}, scratch.namespace)
    assert edited["metadata"]["generation"] == 2


async def test_status_is_written_through_its_subresource_alone(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    await scratch.pod(nodeName="somewhere")
    ignored = await client.patch("pods", "p", {"status": {"message": "no"}}, scratch.namespace)
    assert "message" not in ignored["status"]
    body = {"status": {"message": "yes"}, "spec": {"priority": 9}}
    written = await client.patch("pods", "p", body, scratch.namespace, subresource="status")
    assert written["status"]["message"] == "yes"
    assert written["spec"]["priority"] == 0


@pytest.mark.parametrize(
    ("written", "stored"),
    [
        (None, {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}),
        ({"type": "RollingUpdate"}, {"type": "RollingUpdate"}),
        (
            {"type": "RollingUpdate", "rollingUpdate": {}},
            {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}},
        ),
        ({"type": "OnDelete"}, {"type": "OnDelete"}),
    ],
)
async def test_default_update_strategy_differs_from_an_explicit_rolling_update(
    scratch: ScratchNamespace, written: dict[str, Any] | None, stored: dict[str, Any]
) -> None:
    """A restore must write exactly the original value."""
    given: dict[str, Any] = {} if written is None else {"updateStrategy": written}
    created = await scratch.stateful_set(replicas=0, **given)
    assert created["spec"]["updateStrategy"] == stored
    assert created["spec"]["podManagementPolicy"] == "OrderedReady"


async def test_on_delete_with_rolling_update_options_is_invalid(scratch: ScratchNamespace) -> None:
    strategy = {"type": "OnDelete", "rollingUpdate": {"partition": 0}}
    error = await scratch.refused(422, scratch.stateful_set(updateStrategy=strategy))
    assert error.status["details"]["causes"][0]["field"] == "spec.updateStrategy.rollingUpdate"


async def test_pod_defaults_are_filled_in(scratch: ScratchNamespace) -> None:
    spec = (await scratch.pod(nodeName="somewhere"))["spec"]
    assert spec["terminationGracePeriodSeconds"] == 30
    assert spec["restartPolicy"] == "Always"
    tolerated = {(found["key"], found["effect"], found["tolerationSeconds"]) for found in spec["tolerations"]}
    assert tolerated == {
        ("node.kubernetes.io/not-ready", "NoExecute", 300),
        ("node.kubernetes.io/unreachable", "NoExecute", 300),
    }


async def test_a_new_pod_is_pending(scratch: ScratchNamespace) -> None:
    created = await scratch.pod(nodeName="somewhere")
    assert created["status"]["phase"] == "Pending"


async def test_a_pod_needs_a_container(scratch: ScratchNamespace) -> None:
    error = await scratch.refused(
        422, scratch.create("pods", {"metadata": {"name": "p"}, "spec": {"containers": []}})
    )
    assert error.status["details"]["causes"][0]["field"] == "spec.containers"


async def test_most_of_a_pod_cannot_be_changed(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.pod(nodeName="somewhere")
    change = {"spec": {"terminationGracePeriodSeconds": 1}}
    error = await scratch.refused(422, client.patch("pods", "p", change, scratch.namespace))
    assert "pod updates may not change fields other than" in error.message


async def test_most_of_a_stateful_set_cannot_be_changed(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    await scratch.stateful_set(replicas=0)
    change = {"spec": {"serviceName": "other"}}
    error = await scratch.refused(422, client.patch("statefulsets", "etcd", change, scratch.namespace))
    assert "updates to statefulset spec for fields other than" in error.message


async def test_a_stateful_set_selects_its_own_template(scratch: ScratchNamespace) -> None:
    body = stateful_set("etcd", 0)
    body["spec"]["template"]["metadata"]["labels"] = {"app": "other"}
    error = await scratch.refused(422, scratch.create("statefulsets", body))
    assert error.status["details"]["causes"][0]["field"] == "spec.template.metadata.labels"


async def test_pdb_cannot_have_both_min_available_and_max_unavailable(scratch: ScratchNamespace) -> None:
    error = await scratch.refused(422, scratch.budget(minAvailable=1, maxUnavailable=1))
    assert "minAvailable and maxUnavailable cannot be both set" in error.message


async def test_secrets_can_be_written_as_text(scratch: ScratchNamespace) -> None:
    created = await scratch.create("secrets", {"metadata": {"name": "s"}, "stringData": {"a": "hello"}})
    assert created["data"] == {"a": "aGVsbG8="}
    assert created["type"] == "Opaque"


@pytest.mark.parametrize(
    ("selector", "found"),
    [
        ("app=a", {"one"}),
        ("app!=a", {"two", "three"}),
        ("app in (a,b)", {"one", "two"}),
        ("app notin (a)", {"two", "three"}),
        ("tier", {"two"}),
        ("!app", {"three"}),
        ("app=b,tier=x", {"two"}),
    ],
)
async def test_label_selectors_filter_a_list(
    scratch: ScratchNamespace, client: KubeClient, selector: str, found: set[str]
) -> None:
    for name, labels in (("one", {"app": "a"}), ("two", {"app": "b", "tier": "x"}), ("three", {"own": "1"})):
        await scratch.create("configmaps", {"metadata": {"name": name, "labels": labels}})
    listed = await client.list("configmaps", scratch.namespace, labelSelector=selector)
    assert {obj["metadata"]["name"] for obj in listed} - {"kube-root-ca.crt"} == found


async def test_fields_select_pods_by_node_and_name(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.pod("a", nodeName="here")
    await scratch.pod("b", nodeName="there")
    on_node = await client.list("pods", scratch.namespace, fieldSelector="spec.nodeName=here")
    assert [pod["metadata"]["name"] for pod in on_node] == ["a"]
    named = await client.list("pods", scratch.namespace, fieldSelector="metadata.name!=a")
    assert [pod["metadata"]["name"] for pod in named] == ["b"]


async def test_a_list_over_all_namespaces_has_those_of_each(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    await scratch.create("configmaps", CONFIG)
    listed = await client.list("configmaps", fieldSelector="metadata.name=c")
    assert scratch.namespace in {obj["metadata"]["namespace"] for obj in listed}


async def test_a_list_carries_a_resource_version(scratch: ScratchNamespace, client: KubeClient) -> None:
    answer = await client.request("GET", f"/api/v1/namespaces/{scratch.namespace}/pods")
    assert answer["kind"] == "PodList"
    assert int(answer["metadata"]["resourceVersion"]) > 0


async def test_container_defaults_are_filled_in(scratch: ScratchNamespace) -> None:
    """Init containers, probes, references and projected volumes; a revision's content has all of it."""
    probe = {"httpGet": {"port": 2381}}
    sources = [{"secret": {"name": "a"}}, {"configMap": {"name": "b"}}]
    container = {
        "livenessProbe": probe,
        "startupProbe": probe,
        "envFrom": [{"configMapRef": {"name": "b"}}],
        "env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
    }
    init = [{"name": "first", "image": "registry.example/x:1"}]
    volumes = [{"name": "all", "projected": {"sources": sources}}]
    made = (await scratch.pod(container=container, initContainers=init, volumes=volumes))["spec"]
    filled = {"timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3}
    http = {"path": "/", "port": 2381, "scheme": "HTTP"}
    (found,) = made["containers"]
    assert found["livenessProbe"] == found["startupProbe"] == {"httpGet": http, **filled}
    assert found["envFrom"] == [{"configMapRef": {"name": "b"}}]
    assert found["env"][0]["valueFrom"]["fieldRef"] == {"apiVersion": "v1", "fieldPath": "metadata.name"}
    assert made["volumes"] == [{"name": "all", "projected": {"sources": sources, "defaultMode": 420}}]
    assert made["initContainers"] == [
        {
            **init[0],
            "imagePullPolicy": "IfNotPresent",
            "resources": {},
            "terminationMessagePolicy": "File",
            "terminationMessagePath": "/dev/termination-log",
        }
    ]

"""The utility Pod's manifest, its placement on the failed pod's node, and the messages if it cannot start."""

import os
import re
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from temporalio.exceptions import ApplicationError, TimeoutError
from temporalio.testing import ActivityEnvironment

from activities.replacement import utility_pod as steps
from replace_etcd.diagnosis.observation.files import FURTHER_TOOLS
from replace_etcd.kubernetes.objects import Container, Node, Pod, PodSecurityContext
from replace_etcd.kubernetes.pods.lifecycle import obstacle_of
from replace_etcd.kubernetes.pods.utility_image import security_contexts
from replace_etcd.kubernetes.pods.utility_pod import SLEEP_UNTIL_TERM, utility_pod, where_to_copy
from replace_etcd.kubernetes.pods.wipe import TOOLS
from replace_etcd.models.errors import NotYet
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Verdict
from replace_etcd.models.steps import Fence, StepInput
from replace_etcd.replacement.preflight.facts import Manifest, ReplicaNode
from replace_etcd.replacement.preflight.own_pods import check_image_on_node
from replace_etcd.replacement.preflight.stateful_set import PodNeeds
from replace_etcd.settings import PUBLIC_UTILITY_IMAGE, Settings
from tests.support.doubles.ready_pods import Cluster
from tests.support.doubles.stateful_sets import stateful_set
from tests.support.repository.documents import page
from tests.support.scripted.script import TARGET
from workflows.engine.errors import failure_of

DEDICATED = {"key": "dedicated", "operator": "Equal", "value": "etcd", "effect": "NoSchedule"}


def why_not_ready(pod):
    return str(obstacle_of(None if pod is None else Pod(pod)))


def test_pod_exits_at_once_on_sigterm() -> None:
    shell = subprocess.Popen(["/bin/sh", "-c", SLEEP_UNTIL_TERM], start_new_session=True)
    try:
        children = Path(f"/proc/{shell.pid}/task/{shell.pid}/children")
        while not children.read_text():  # the trap is set before the first sleep
            os.sched_yield()
        shell.send_signal(signal.SIGTERM)
        assert shell.wait(timeout=30) == 0, "SIGTERM must be trapped: PID 1 ignores it otherwise"
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)


def spec_of(**target: Any) -> Any:
    return utility_pod(TARGET.model_copy(update=target), Settings(), "run", 1)["spec"]


def test_pod_selects_its_node_by_name_and_only_by_labels_that_the_node_has() -> None:
    spec = spec_of(node="node-2", node_hostname="host-2")
    assert spec["nodeSelector"] == {"kubernetes.io/hostname": "host-2"}
    assert spec_of(node_hostname="")["nodeSelector"] == {}
    (term,) = spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][
        "nodeSelectorTerms"
    ]
    assert term == {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-2"]}]}


def test_pod_inherits_tolerations_and_pull_secrets_from_the_failed_pod() -> None:
    spec = spec_of(tolerations=[DEDICATED], pull_secrets=[{"name": "registry"}])
    assert DEDICATED in spec["tolerations"]
    assert spec["imagePullSecrets"] == [{"name": "registry"}]
    keys = [toleration["key"] for toleration in spec_of()["tolerations"]]
    assert keys == [f"node.kubernetes.io/{key}" for key in ("not-ready", "unreachable", "unschedulable")]


def test_pod_mounts_no_certificates_if_etcd_has_no_tls() -> None:
    spec = spec_of(certificates_secret="")
    assert [volume["name"] for volume in spec["volumes"]] == ["data", "snapshot"]
    assert [mount["name"] for mount in spec["containers"][0]["volumeMounts"]] == ["data", "snapshot"]


def test_pod_uses_a_public_image_and_etcds_security_context_for_other_products() -> None:
    of_pod, own = {"fsGroup": 65534, "runAsUser": 65534}, {"readOnlyRootFilesystem": True}
    contexts = security_contexts(PodSecurityContext(of_pod), Container({"securityContext": own}))
    assert contexts == {"pod": of_pod, "container": own}
    assert security_contexts(PodSecurityContext(), Container()) == {"pod": {}, "container": {"runAsUser": 0}}
    spec = spec_of(
        utility_image=PUBLIC_UTILITY_IMAGE, security_contexts={"pod": {}, "container": {"runAsUser": 0}}
    )
    assert spec["containers"][0]["image"] == PUBLIC_UTILITY_IMAGE
    assert spec["containers"][0]["securityContext"] == {"runAsUser": 0}
    assert "securityContext" not in spec
    assert "securityContext" not in spec_of()["containers"][0]


@pytest.mark.parametrize(
    ("name", "settings", "image"),
    [
        ("kube-etcd", {}, None),
        ("db", {"stateful_set": "db"}, None),
        ("db", {}, PUBLIC_UTILITY_IMAGE),
        ("db", {"utility_image": "registry.example/etcd:1"}, "registry.example/etcd:1"),
    ],
)
def test_configured_image_takes_precedence_over_the_public_image(
    name: str, settings: dict[str, str], image: str | None
) -> None:
    fields = PodNeeds().target_fields(Manifest(stateful_set(name), "etcd"), [], Settings(**settings))
    assert fields["utility_image"] == (image or "")
    if image is None:  # the vendor's two images have the same user
        assert fields["security_contexts"] == {}


def test_failed_image_pull_names_the_image_to_mirror() -> None:
    node = ReplicaNode(Node({"metadata": {"name": "node-2"}, "status": {"images": []}}))
    (warning,) = check_image_on_node(PUBLIC_UTILITY_IMAGE, node, is_dry_run=True)
    node.found["status"]["images"] = [{"names": [PUBLIC_UTILITY_IMAGE]}]
    (there,) = check_image_on_node(PUBLIC_UTILITY_IMAGE, node, is_dry_run=True)
    assert check_image_on_node(TARGET.utility_image, node, is_dry_run=True) == []
    assert (warning.verdict, there.verdict) == (Verdict.WARN, Verdict.OK)
    assert f"copy {PUBLIC_UTILITY_IMAGE} into a registry that the cluster can reach" in warning.remedy
    waiting = {"waiting": {"reason": "ImagePullBackOff", "message": "Back-off pulling image"}}
    pod = {"status": {"containerStatuses": [{"image": "quay.io/x:1", "state": waiting}]}}
    assert "ImagePullBackOff: Back-off pulling image; copy quay.io/" in why_not_ready(pod)
    assert why_not_ready(None) == ""


async def test_create_utility_pod_fails_with_the_image_to_mirror(monkeypatch: pytest.MonkeyPatch) -> None:
    """The run's error has the same advice, even if the step times out during a later attempt."""

    @asynccontextmanager
    async def fenced(*_: object, **_options: bool) -> AsyncIterator[Any]:
        yield AsyncMock(settled=Mock())

    monkeypatch.setattr(steps, "fenced", fenced)
    fence = Fence(workflow_id="w", first_run_id="r", run_id="r", generation=1, phase=Phase.DRAINING)
    activities = steps.UtilityPodActivities(Cluster(pulls=False).tools)
    with pytest.raises(NotYet) as raised:
        await ActivityEnvironment().run(activities.create_utility_pod, StepInput(target=TARGET, fence=fence))
    what_to_copy = "ErrImagePull: no route to host; copy quay.io/x:1 into a registry"
    assert what_to_copy in str(raised.value)
    ended = TimeoutError("activity ScheduleToClose timeout", type=None, last_heartbeat_details=[])
    ended.__cause__ = ApplicationError(str(raised.value))
    assert what_to_copy in str(failure_of(ended))


def test_a_pod_that_waits_for_its_volumes_names_its_secrets() -> None:
    status = {"containerStatuses": [{"state": {"waiting": {"reason": "ContainerCreating"}}}]}
    assert "among them Secret kube-etcd-certs-x" in why_not_ready({"spec": spec_of(), "status": status})


def test_remedy_for_the_vendors_default_image_names_the_tag_first() -> None:
    remedy = where_to_copy(Settings().utility_image)
    assert "gcr.io/gke-on-prem-release/etcd-util:VERSION of your cluster" in remedy.action


UID_OF_THE_NAMESPACE = 1000660000


@pytest.mark.parametrize(
    ("pod", "user"),
    [
        (
            {
                "spec": {
                    "containers": [{"name": "etcd", "securityContext": {"runAsUser": UID_OF_THE_NAMESPACE}}]
                }
            },
            UID_OF_THE_NAMESPACE,
        ),
        (
            {
                "spec": {
                    "securityContext": {"runAsUser": UID_OF_THE_NAMESPACE},
                    "containers": [{"name": "etcd"}],
                }
            },
            UID_OF_THE_NAMESPACE,
        ),
        ({"status": {"containerStatuses": [{"name": "etcd", "user": {"linux": {"uid": 1001}}}]}}, 1001),
        ({"status": {"containerStatuses": [{"name": "etcd", "user": {"linux": {"uid": 0}}}]}}, 0),
        ({}, 0),
    ],
)
def test_pod_has_the_user_that_etcd_has_got_although_the_template_names_none(pod, user):
    """OpenShift's `restricted-v2` gives each container a user of the namespace's range, and refuses any other."""
    fields = PodNeeds().target_fields(Manifest(stateful_set("db"), "etcd"), [Pod(pod)], Settings())
    spec = spec_of(**fields)
    assert spec["containers"][0]["securityContext"] == {"runAsUser": user}


def test_manual_names_every_program_that_an_image_is_asked_for():
    named = page("team/permissions").partition("The image needs")[2]
    assert set(re.findall(r"`(\w+)`", named)) == {*TOOLS, *FURTHER_TOOLS, "etcdutl"}

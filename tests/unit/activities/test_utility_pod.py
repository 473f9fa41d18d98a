"""The utility Pod goes to the failed pod's node, whatever that node is called and whatever it keeps off."""

import os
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

from activities import utility_pod as steps
from replace_etcd.errors import NotYet
from replace_etcd.kubernetes.pods.pod_fields import security_contexts
from replace_etcd.kubernetes.pods.utility_pod import SLEEP_UNTIL_TERM, utility_pod, why_not_ready
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.steps import Fence, StepInput
from replace_etcd.preflight.pods.utility_image import look_for_image, utility_image_fields
from replace_etcd.preflight.state import Findings, PreflightState
from replace_etcd.settings import PUBLIC_UTILITY_IMAGE, Settings
from tests.support.ready_pods import Cluster
from tests.support.script import TARGET
from tests.support.scripted_etcd import ScriptedEtcd
from tests.support.stateful_sets import stateful_set
from workflows.engine.errors import reason_of

REQUEST = ReplacementRequest(user_cluster="user-cluster-1")

DEDICATED = {"key": "dedicated", "operator": "Equal", "value": "etcd", "effect": "NoSchedule"}


def test_it_ends_when_it_is_told_to_instead_of_waiting_for_its_sleep() -> None:
    shell = subprocess.Popen(["/bin/sh", "-c", SLEEP_UNTIL_TERM], start_new_session=True)
    try:
        children = Path(f"/proc/{shell.pid}/task/{shell.pid}/children")
        while not children.read_text():  # the trap is set before the first sleep
            os.sched_yield()
        shell.send_signal(signal.SIGTERM)
        assert shell.wait(timeout=30) == 0, "it was ended by the signal: as PID 1 it would not be"
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)


def spec_of(**target: Any) -> Any:
    return utility_pod(TARGET.model_copy(update=target), Settings(), "run", 1)["spec"]


def test_it_goes_to_the_node_by_its_name_and_asks_for_no_label_that_the_node_has_not() -> None:
    spec = spec_of(node="node-2", node_hostname="host-2")
    assert spec["nodeSelector"] == {"kubernetes.io/hostname": "host-2"}
    assert spec_of(node_hostname="")["nodeSelector"] == {}
    (term,) = spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][
        "nodeSelectorTerms"
    ]
    assert term == {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-2"]}]}


def test_it_tolerates_what_the_failed_pod_tolerates_and_pulls_as_it_does() -> None:
    spec = spec_of(tolerations=[DEDICATED], pull_secrets=[{"name": "registry"}])
    assert DEDICATED in spec["tolerations"]
    assert spec["imagePullSecrets"] == [{"name": "registry"}]
    keys = [toleration["key"] for toleration in spec_of()["tolerations"]]
    assert keys == [f"node.kubernetes.io/{key}" for key in ("not-ready", "unreachable", "unschedulable")]


def test_it_mounts_no_certificates_where_etcd_serves_without_tls() -> None:
    spec = spec_of(certificates_secret="")
    assert [volume["name"] for volume in spec["volumes"]] == ["data", "snapshot"]
    assert [mount["name"] for mount in spec["containers"][0]["volumeMounts"]] == ["data", "snapshot"]


def test_beside_other_products_it_has_a_public_image_and_runs_as_their_etcd() -> None:
    of_pod, own = {"fsGroup": 65534, "runAsUser": 65534}, {"readOnlyRootFilesystem": True}
    assert security_contexts(of_pod, {"securityContext": own}) == {"pod": of_pod, "container": own}
    assert security_contexts({}, {}) == {"pod": {}, "container": {"runAsUser": 0}}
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
def test_the_image_of_the_settings_comes_before_the_public_one(
    name: str, settings: dict[str, str], image: str | None
) -> None:
    state = PreflightState(ScriptedEtcd().tools(**settings), REQUEST, Findings(), container="etcd")
    state.stateful_set = stateful_set(name)
    assert utility_image_fields(state)["utility_image"] == (image or "")
    if image is None:  # the vendor's two images have the same user
        assert utility_image_fields(state)["security_contexts"] == {}


def test_a_cluster_that_cannot_pull_the_image_is_told_what_to_copy() -> None:
    state = PreflightState(ScriptedEtcd().tools(), REQUEST.model_copy(update={"dry_run": True}), Findings())
    public = TARGET.model_copy(update={"utility_image": PUBLIC_UTILITY_IMAGE})
    state.node = {"metadata": {"name": "node-2"}, "status": {"images": []}}
    look_for_image(state, public)
    state.node["status"]["images"] = [{"names": [PUBLIC_UTILITY_IMAGE]}]
    look_for_image(state, public)
    look_for_image(state, TARGET)
    warning, there = state.findings.checks
    assert (warning.verdict, there.verdict) == (Verdict.WARN, Verdict.OK)
    assert f"copy {PUBLIC_UTILITY_IMAGE} into a registry that it can reach" in warning.way_out
    waiting = {"waiting": {"reason": "ImagePullBackOff", "message": "Back-off pulling image"}}
    pod = {"status": {"containerStatuses": [{"image": "quay.io/x:1", "state": waiting}]}}
    assert (
        "ImagePullBackOff: Back-off pulling image; if the admin cluster cannot reach quay.io"
        in why_not_ready(pod)
    )
    assert why_not_ready(None) == ""


async def test_the_step_before_the_eviction_fails_with_what_to_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    """And so does the run: its time is over during an attempt that has nothing to say yet."""

    @asynccontextmanager
    async def fenced(*_: object, **_options: bool) -> AsyncIterator[Any]:
        yield AsyncMock(settled=Mock())

    monkeypatch.setattr(steps, "fenced", fenced)
    fence = Fence(workflow_id="w", first_run_id="r", run_id="r", generation=1, phase=Phase.DRAINING)
    activities = steps.UtilityPodActivities(Cluster(pulls=False).tools)
    with pytest.raises(NotYet) as raised:
        await ActivityEnvironment().run(activities.create_utility_pod, StepInput(target=TARGET, fence=fence))
    what_to_copy = (
        "ErrImagePull: no route to host; if the admin cluster cannot reach quay.io, copy quay.io/x:1"
    )
    assert what_to_copy in str(raised.value)
    ended = TimeoutError("activity ScheduleToClose timeout", type=None, last_heartbeat_details=[])
    ended.__cause__ = ApplicationError(str(raised.value))
    assert what_to_copy in reason_of(ended)


def test_a_pod_that_waits_for_its_volumes_names_its_secrets() -> None:
    status = {"containerStatuses": [{"state": {"waiting": {"reason": "ContainerCreating"}}}]}
    assert "among them Secret kube-etcd-certs-x" in why_not_ready({"spec": spec_of(), "status": status})

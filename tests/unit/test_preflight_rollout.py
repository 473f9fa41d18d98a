"""Which pods may differ from the template, and who may manage it, during a replacement."""

from typing import Any

import pytest

from replace_etcd.cluster import Object
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, FlagPlace, Resume, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.managers import check_managers
from replace_etcd.preflight.rollout import check_rollout
from replace_etcd.preflight.state import Findings, PreflightState
from tests.support.scripted_etcd import NAMES, ScriptedEtcd

ARGS = ["--name=a", "--initial-cluster-state=new"]
ON_DELETE = {"type": "OnDelete"}


def pod_template(*args: str, annotations: Any = None, **container: Any) -> Object:
    metadata = {"annotations": annotations or {}}
    return {"metadata": metadata, "spec": {"containers": [{"name": "kube-etcd", "args": args, **container}]}}


def state_of(template: Object, strategy: Object) -> PreflightState:
    """All pods are older than the template."""
    state = PreflightState(
        ScriptedEtcd().tools(), ReplacementRequest(user_cluster="user-cluster-1"), Findings()
    )
    state.container, state.replica = "kube-etcd", NAMES[1]
    state.flag = FlagPlace(pointer="/spec/template/spec/containers/0/args/1", original=ARGS[1], existing="x")
    state.stateful_set = {
        "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"template": template, "updateStrategy": strategy},
        "status": {"updateRevision": "new"},
    }
    old = pod_template(*ARGS, "--force-new-cluster")
    labels = {"controller-revision-hash": "old"}
    state.pods = {name: {**old, "metadata": {**old["metadata"], "labels": labels}} for name in NAMES}
    return state


async def rollout(template: Object, strategy: Object) -> Check:
    state = state_of(template, strategy)
    await check_rollout(state)
    (check,) = state.findings.checks
    return check


async def test_a_template_that_was_only_mended_is_a_warning_under_on_delete() -> None:
    mended = pod_template(*ARGS, livenessProbe=None)
    assert (await rollout(mended, ON_DELETE)).verdict is Verdict.WARN
    assert (await rollout(mended, {"type": "RollingUpdate"})).verdict is Verdict.REFUSE


@pytest.mark.parametrize(
    "template",
    [
        pod_template(*ARGS, image="etcd:3.6"),
        pod_template(*ARGS, "--quota-backend-bytes=1"),
        pod_template(*ARGS, env=[{"name": "A", "value": "1"}]),
        pod_template(*ARGS, annotations={"kubectl.kubernetes.io/restartedAt": "now"}),
    ],
)
async def test_any_other_difference_is_a_rollout(template: Object) -> None:
    assert (await rollout(template, ON_DELETE)).verdict is Verdict.REFUSE


async def test_after_the_removal_no_rollout_of_a_controller_is_waited_for() -> None:
    """It may itself wait for the pod that lacks its member; before the removal nothing is begun."""
    state = state_of(pod_template(*ARGS, image="etcd:3.6"), {"type": "RollingUpdate"})
    state.is_reconciled = True
    await check_rollout(state)
    state.resume = Resume(step=Phase.CLEANING, why="")
    await check_rollout(state)
    assert [check.verdict for check in state.findings.checks] == [Verdict.REFUSE, Verdict.WARN]


@pytest.mark.parametrize(("replica", "verdict"), [(NAMES[1], Verdict.WARN), (NAMES[2], Verdict.REFUSE)])
async def test_a_rollout_that_a_partition_holds(replica: str, verdict: Verdict) -> None:
    """It never ends: refused only where the one pod with the new template is the one that fails."""
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}
    state = state_of(pod_template(*ARGS, image="etcd:3.6"), strategy)
    state.replica = replica
    state.pods[NAMES[2]]["metadata"]["labels"] = {"controller-revision-hash": "new"}
    await check_rollout(state)
    (check,) = state.findings.checks
    assert check.verdict is verdict
    assert "partition: 2 keeps kube-etcd-0, kube-etcd-1" in check.evidence
    assert verdict is Verdict.WARN or "rollout undo statefulset kube-etcd; kubectl" in check.way_out


@pytest.mark.parametrize(
    ("manager", "verdict"),
    [
        *(("argocd-controller", Verdict.REFUSE), ("helm-controller", Verdict.REFUSE)),
        *(("kubectl", Verdict.WARN), ("helm", Verdict.WARN), ("Terraform", Verdict.WARN)),
        ("replace-etcd", Verdict.OK),
    ],
)
def test_a_controller_that_applies_is_refused_and_a_person_is_not(manager: str, verdict: Verdict) -> None:
    state = state_of(pod_template(*ARGS), ON_DELETE)
    fields = {"f:spec": {"f:updateStrategy": {}}}
    entry = {"manager": manager, "operation": "Apply", "fieldsV1": fields}
    state.stateful_set["metadata"]["managedFields"] = [entry]
    check_managers(state)
    (check,) = state.findings.checks
    assert check.verdict is verdict
    assert verdict is Verdict.OK or manager in check.evidence

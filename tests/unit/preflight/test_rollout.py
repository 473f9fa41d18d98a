"""Which pods may differ from the template during a replacement, and which other field managers are tolerated."""

from typing import Any

import pytest

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.etcd_diagnosis import Cause, EtcdDiagnosis, MemberDiagnosis
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Findings, Resume, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import Survivor
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.stateful_set.controllers import check_managers
from replace_etcd.preflight.stateful_set.rollout import check_rollout
from tests.support.records import record
from tests.support.script import TARGET
from tests.support.scripted_etcd import NAMES, ScriptedEtcd

ARGS = ["--name=a", "--initial-cluster-state=new"]
ON_DELETE = {"type": "OnDelete"}
ROLLING = {"type": "RollingUpdate"}


def pod_template(*args: str, annotations: Any = None, **container: Any) -> Object:
    metadata = {"annotations": annotations or {}}
    return {
        "metadata": metadata,
        "spec": {"containers": [{"name": "kube-etcd", "args": [*args], **container}]},
    }


def state_of(
    template: Object,
    strategy: Object,
    revisions: str = "oOo",
    cause: Cause = Cause.DAMAGED_DATA,
    policy: str = "Parallel",
) -> PreflightState:
    """`revisions` has a letter for each pod: `o` for the old revision, `n` for the new; upper case if it failed."""
    state = PreflightState(
        ScriptedEtcd().tools(), ReplacementRequest(user_cluster="user-cluster-1"), Findings()
    )
    state.container = "kube-etcd"
    state.flag = FlagPlace(pointer="/spec/template/spec/containers/0/args/1", original=ARGS[1], existing="x")
    state.stateful_set = {
        "metadata": {
            "namespace": "user-cluster-1",
            "name": "kube-etcd",
            "creationTimestamp": "2026-01-01T00:00:00Z",
        },
        "spec": {"template": template, "updateStrategy": strategy, "podManagementPolicy": policy},
        "status": {"updateRevision": "n"},
    }
    for name, letter in zip(NAMES, revisions, strict=True):
        pod = template if letter in "nN" else pod_template(*ARGS, "--force-new-cluster")
        labels = {"controller-revision-hash": letter.lower()}
        state.pods[name] = {**pod, "metadata": {**pod["metadata"], "name": name, "labels": labels}}
        if letter.isupper():
            state.replica = name
        else:
            state.survivors.append(Survivor(pod=name, pod_uid=name, member_id=name))
    failed = MemberDiagnosis(pod=state.replica, cause=cause, finding="fails")
    state.diagnosis = EtcdDiagnosis(cure=cause.cure, summary="", failed=[failed])
    return state


UPGRADE = pod_template(*ARGS, image="etcd:3.6")


async def judged(state: PreflightState) -> Check:
    check_rollout(state)
    (check,) = state.findings.checks
    return check


async def rollout(template: Object, strategy: Object) -> Check:
    return await judged(state_of(template, strategy))


def partition(ordinal: int) -> Object:
    return {**ROLLING, "rollingUpdate": {"partition": ordinal}}


async def test_change_of_start_options_only_is_a_warning_under_on_delete() -> None:
    mended = pod_template(*ARGS, livenessProbe=None)
    assert (await rollout(mended, ON_DELETE)).verdict is Verdict.WARN
    assert (await rollout(mended, ROLLING)).verdict is Verdict.REFUSE


@pytest.mark.parametrize(
    ("revisions", "policy", "strategy"),
    [
        ("oNn", "Parallel", ROLLING),
        ("oNn", "OrderedReady", ROLLING),
        ("ooN", "Parallel", ROLLING),
        ("Oon", "OrderedReady", ROLLING),
        ("oOn", "Parallel", ROLLING),
        ("oNn", "Parallel", ON_DELETE),
        ("oNn", "Parallel", partition(1)),
        ("oOn", "Parallel", partition(2)),
        ("ooN", "Parallel", partition(2)),
    ],
)
async def test_damaged_member_is_replaced_if_the_rollout_is_stuck_at_its_pod(
    revisions: str, policy: str, strategy: Object
) -> None:
    check = await judged(state_of(UPGRADE, strategy, revisions, policy=policy))
    assert (check.verdict, check.commands) == (Verdict.WARN, [])
    assert ("the rollout stands at" in check.evidence) == (strategy == ROLLING)


@pytest.mark.parametrize(
    ("revisions", "strategy", "is_ready"),
    [
        ("Oon", ROLLING, False),
        ("oNn", ROLLING, True),
        ("oNn", {**ROLLING, "rollingUpdate": {"maxUnavailable": 2}}, False),
    ],
)
async def test_progressing_rollout_must_be_stopped_first(
    revisions: str, strategy: Object, is_ready: bool
) -> None:
    state = state_of(UPGRADE, strategy, revisions)
    state.pods[state.replica]["status"] = {"conditions": [{"type": "Ready", "status": str(is_ready)}]}
    check = await judged(state)
    assert check.verdict is Verdict.REFUSE
    (command,) = check.commands
    assert '"OnDelete"' in command


async def test_a_pod_that_the_rollout_is_restarting_is_waited_for() -> None:
    check = await judged(state_of(UPGRADE, ROLLING, "oNn", Cause.STARTING))
    assert (check.verdict, check.way_out) == (Verdict.REFUSE, "wait until the rollout has ended")


@pytest.mark.parametrize("strategy", [ROLLING, ON_DELETE, partition(2)])
@pytest.mark.parametrize("cause", [Cause.UNKNOWN_ERROR, Cause.UNEXPLAINED, Cause.HANGS])
async def test_template_that_may_cause_the_failure_must_be_reverted(strategy: Object, cause: Cause) -> None:
    check = await judged(state_of(UPGRADE, strategy, "ooN", cause))
    assert check.verdict is Verdict.REFUSE
    stop, undo, delete = check.commands
    assert '"OnDelete"' in stop
    assert "get controllerrevision o " in undo
    assert delete.endswith("delete pod kube-etcd-2")


async def test_a_template_that_a_survivor_runs_is_not_suspected() -> None:
    assert (await judged(state_of(UPGRADE, ROLLING, "oNn", Cause.UNKNOWN_ERROR))).verdict is Verdict.WARN


async def test_a_replacement_that_began_in_a_rollout_is_resumed_unless_the_template_has_changed() -> None:
    for is_same, verdict in ((True, Verdict.WARN), (False, Verdict.REFUSE)):
        state = state_of(UPGRADE, ON_DELETE, "ooO")
        digest = template_digest(state.stateful_set, state.flag) if is_same else "another"
        state.record = record(target=TARGET.model_copy(update={"template_digest": digest}))
        assert (await judged(state)).verdict is verdict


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
    """The rollout may itself be waiting for the pod without a member. Before the removal, the run is refused."""
    state = state_of(pod_template(*ARGS, image="etcd:3.6"), {"type": "RollingUpdate"})
    state.is_reconciled = True
    check_rollout(state)
    state.resume = Resume(step=Phase.CLEANING, why="")
    check_rollout(state)
    assert [check.verdict for check in state.findings.checks] == [Verdict.REFUSE, Verdict.WARN]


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
    *appliers, check = state.findings.checks
    assert [each.name for each in appliers] == (["Argo CD"] if manager == "argocd-controller" else [])
    assert check.verdict is verdict
    assert verdict is Verdict.OK or manager in check.evidence


async def test_partition_counts_from_the_first_ordinal() -> None:
    """The partition holds the rollout, which would otherwise have to be stopped first."""
    state = state_of(UPGRADE, partition(2), "Oon")
    names = {name: f"kube-etcd-{number}" for number, name in enumerate(NAMES, 5)}
    state.stateful_set["spec"]["ordinals"] = {"start": 5}
    for name, pod in state.pods.items():
        pod["metadata"]["name"] = names[name]
    state.pods = {names[name]: pod for name, pod in state.pods.items()}
    state.survivors = [each.model_copy(update={"pod": names[each.pod]}) for each in state.survivors]
    state.replica = names[state.replica]
    check = await judged(state)
    assert check.verdict is Verdict.WARN
    assert check.evidence.startswith("partition: 2 keeps kube-etcd-5, kube-etcd-6 at an older template")

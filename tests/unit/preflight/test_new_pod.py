"""The requirements of the new pod and the new member are checked against the template, before the removal."""

import copy

import pytest

from replace_etcd.cluster import CONFIG_MAP
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.pods.new_pod import new_pod, required_keys
from replace_etcd.kubernetes.pods.trial_pod import NO_PROGRAM, failures, image_trial, unproved_images
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.models.discovery import JoinMethod
from replace_etcd.models.plan import Verdict
from replace_etcd.preflight.members.joining import check_joining
from replace_etcd.preflight.stages import check_image_scripts, check_new_pod
from replace_etcd.preflight.state import run_check
from replace_etcd.preflight.stateful_set.controllers import refuse_if_others_replace
from replace_etcd.preflight.storage.claims import check_claims
from tests.support import stateful_sets
from tests.support.records import record
from tests.support.script import TARGET
from tests.support.scripted_etcd import NAMES
from tests.unit.preflight.planning import (
    CRASHED,
    after_the_removal,
    bitnami,
    not_ok,
    only,
    planning,
    template_of,
)


async def test_an_ordinary_replacement_creates_no_pod_and_has_no_warning():
    state, _ = planning()
    state.request = state.request.model_copy(update={"dry_run": False})
    await run_check(state, check_joining, check_image_scripts, check_new_pod, check_claims)
    assert not_ok(state) == []
    assert len(state.findings.checks) == 7


@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_taint_refuses_before_the_removal_and_warns_after_it(is_removed):
    state, _ = planning()
    state.node["spec"]["taints"] = [{"key": "maintenance", "effect": "NoSchedule"}]
    state.pods[state.replica]["spec"]["tolerations"] = [{"operator": "Exists"}]  # the template has none
    if is_removed:
        after_the_removal(state)
    await check_new_pod(state)
    check = only(state, Verdict.WARN if is_removed else Verdict.REFUSE)
    assert check.commands == ["kubectl taint node node-1 maintenance:NoSchedule-"]


@pytest.mark.parametrize(
    ("said", "verdict"),
    [
        ('serviceaccount "etcd" not found', Verdict.REFUSE),
        ('webhook "x" does not support dry run', Verdict.WARN),
    ],
)
async def test_rejected_dry_run_refuses_and_unsupported_dry_run_warns(said, verdict):
    state, cluster = planning()
    cluster.refusal = Forbidden(403, "Forbidden", said)
    await check_new_pod(state)
    assert said in only(state, verdict).evidence


@pytest.mark.parametrize(
    ("unready", "policy", "has_alarm", "verdicts"),
    [
        (0, "OrderedReady", False, [Verdict.REFUSE]),
        (0, "OrderedReady", True, [Verdict.WARN]),
        (2, "OrderedReady", False, []),
        (0, "Parallel", False, []),
    ],
)
async def test_ordered_ready_requires_ready_pods_at_lower_ordinals(unready, policy, has_alarm, verdicts):
    state, _ = planning()
    state.stateful_set["spec"]["podManagementPolicy"], state.pods[NAMES[unready]]["status"] = policy, {}
    if has_alarm:
        state.findings.ok("alarm of the failed member", "NOSPACE")
    await check_new_pod(state)
    assert [check.verdict for check in not_ok(state)] == verdicts


@pytest.mark.parametrize(("pods", "verdict"), [(NAMES, Verdict.WARN), (NAMES[1:2], Verdict.REFUSE)])
async def test_finalizer_refuses_unless_every_pod_has_it(pods, verdict):
    state, _ = planning()
    for name in pods:
        state.pods[name]["metadata"]["finalizers"] = ["example.com/backup"]
    await check_new_pod(state)
    assert "example.com/backup" in only(state, verdict).evidence


async def test_a_pod_that_the_kubelet_cannot_stop_is_refused():
    state, _ = planning()
    state.pods[state.replica]["metadata"]["deletionTimestamp"] = "2020-01-01T00:00:00Z"
    await check_new_pod(state)
    assert "should have terminated" in only(state, Verdict.REFUSE).evidence


@pytest.mark.parametrize("field", ["schedulerName", "nodeName"])
async def test_a_template_that_no_known_scheduler_places_is_refused(field):
    state, _ = planning()
    template_of(state)[field] = "other"
    await check_new_pod(state)
    (command,) = only(state, Verdict.REFUSE).commands
    assert f'"{field}":null' in command
    assert "OnDelete" in command


async def test_a_missing_key_refuses_and_a_secret_that_may_not_be_read_warns():
    variable = {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "options", "key": "a"}}}
    state, cluster = planning(env=[variable], envFrom=[{"secretRef": {"name": "peer"}}])
    cluster.objects[CONFIG_MAP.plural, "options"] = {"data": {"b": ""}}
    await check_new_pod(state)
    refusal, warning = not_ok(state)
    assert (refusal.verdict, refusal.evidence) == (Verdict.REFUSE, "ConfigMap options has no key a")
    assert (warning.verdict, warning.evidence.split(";")[0]) == (
        Verdict.WARN,
        "Secret peer may not be read",
    )


def test_optional_and_unmounted_sources_are_not_required():
    sources = [
        {"secret": {"name": "a", "items": [{"key": "k"}]}},
        {"configMap": {"name": "b", "optional": True}},
    ]
    volumes = [
        {"name": "used", "projected": {"sources": sources}},
        {"name": "not", "secret": {"secretName": "c"}},
    ]
    pod = {"spec": {"containers": [{"volumeMounts": [{"name": "used"}]}], "volumes": volumes}}
    assert required_keys(pod) == {("Secret", "a"): {"k"}}


@pytest.mark.parametrize(
    ("change", "status", "node"),
    [
        ({"image": "etcd:other"}, CRASHED, "node-1"),
        ({"imagePullPolicy": "Always"}, CRASHED, "node-1"),
        ({}, CRASHED, "node-3"),
        ({}, CRASHED | {"state": {"waiting": {"reason": "ImagePullBackOff"}}}, "node-1"),
        ({}, {"lastState": {"terminated": {"reason": "StartError"}}}, "node-1"),
    ],
)
def test_cases_in_which_the_old_pod_does_not_prove_that_the_image_starts(change, status, node):
    state, _ = planning()
    old = state.pods[state.replica]
    old["status"] = {"containerStatuses": [{"name": "etcd", **status}]}
    template_of(state)["containers"][0] |= change
    assert list(unproved_images(new_pod(state.stateful_set, state.replica), old, node)) == ["etcd"]


def test_the_trial_has_no_data_no_label_and_no_command_of_the_template():
    state, _ = planning()
    template_of(state)["initContainers"] = [{"name": "init", "image": "init", "args": ["member", "add"]}]
    pod = new_pod(state.stateful_set, state.replica)
    target = TARGET.model_copy(update={"container": "etcd"})
    trial = image_trial(pod, target, state.tools.settings, node="node-1", owner={})
    assert (trial["spec"]["volumes"], list(trial["metadata"]["labels"])) == ([], ["replace-etcd/trial"])
    commands = [[*each["command"], *each.get("args", [])] for each in trial["spec"]["containers"]]
    assert commands == [[NO_PROGRAM], ["etcd", "--version"]]
    ended = {
        "state": {"terminated": {"exitCode": 128, "reason": "StartError", "message": "exec format error"}}
    }
    trial["status"] = {"containerStatuses": [{"name": "init", **ended}, {"name": "etcd", **ended}]}
    assert list(failures(trial)) == ["container etcd (etcd:v3.6.4): StartError: exec format error"]


@pytest.mark.parametrize("problem", ["terminating", "lost"])
async def test_remedy_for_a_claim_removes_the_member_before_it_deletes_anything(problem):
    state, _ = planning()
    if problem == "lost":
        state.claim["status"] = {"phase": "Lost"}
    else:
        state.claim["metadata"]["deletionTimestamp"] = "noon"
    check_claims(state)
    (command,) = only(state, Verdict.REFUSE).commands
    steps = command.split(" && ")
    assert steps[0].endswith("member remove a1")
    assert steps[-1] == "kubectl -n tenant delete pod kube-etcd-1"
    check_claims(state)  # now an earlier check refuses
    assert not_ok(state)[-1].commands == []


@pytest.mark.parametrize(("name", "verdict"), [(NAMES[1], Verdict.REFUSE), (NAMES[0], Verdict.WARN)])
async def test_duplicate_member_name_refuses_only_if_it_is_the_failed_members(name, verdict):
    state, _ = planning()
    state.members[2] = state.members[2].model_copy(update={"name": name})
    check_joining(state)
    assert f"the member list has the name {name} twice" in only(state, verdict).evidence


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (
            {"args": ["--name=x", "--initial-cluster=y=https://y:2380"]},
            "the name x, which --initial-cluster lacks",
        ),
        ({"args": ["--name=x", "--initial-cluster=x=https://kube-etcd-0:2380"]}, "which member a0 has"),
        ({"args": ["--discovery=https://discovery.example/1"]}, "--discovery"),
        ({"image": "etcd:v3.5.21"}, "etcd 3.5 cannot join a cluster of version 3.6"),
    ],
)
async def test_template_with_which_etcd_cannot_join_is_refused(change, words):
    state, _ = planning()
    template_of(state)["containers"][0] |= change
    check_joining(state)
    assert words in only(state, Verdict.REFUSE).evidence


def test_state_existing_from_an_unfinished_run_does_not_mean_that_the_image_adds_the_member():
    state, _ = bitnami("existing")
    state.record = record(target=TARGET)
    refuse_if_others_replace(state, state.stateful_set)
    assert not state.joins_by_itself


def test_a_label_or_a_name_does_not_show_that_a_product_adds_the_member():
    k0smotron = copy.deepcopy(stateful_sets.K0SMOTRON)
    del k0smotron["spec"]["template"]["spec"]["initContainers"]
    assert read_etcd(k0smotron).join_method is JoinMethod.ADDED
    kubermatic = stateful_sets.prepared_by(stateful_sets.stateful_set("etcd"), "etcd-launcher-init")
    assert "turn its launcher on" in read_etcd(kubermatic).why_not
    assert not read_etcd(bitnami("existing", command=["etcd"])[0].stateful_set).joins_by_itself

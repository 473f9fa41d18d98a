"""Each cause in the pod template has a patch with real values, and says what to change where the object comes from."""

import json
from dataclasses import replace

import pytest

from replace_etcd.diagnosis.alarms import way_to_free_space
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.update_strategy import FORMER, way_back
from replace_etcd.etcd.client_pod import TrialClient
from replace_etcd.etcd.etcdctl import Alarm, HashKv
from replace_etcd.observation.value import MajorityView, NodeEvidence
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import CONTAINER, NEEDS_QUORUM, Installed, crashes, serves

NO_IMAGE = {"state": {"waiting": {"reason": "ImagePullBackOff"}}}
DOWNGRADE = json.dumps(
    {
        "level": "fatal",
        "msg": "invalid downgrade; server version is lower than determined cluster version",
        "determined-cluster-version": "3.6",
    }
)
UNSUPPORTED = ex.line("fatal", "discovery failed", 'version "3.6.0" is not supported')
UNKNOWN_FLAG = "flag provided but not defined: -enable-v2\nUsage:\n"
QUOTA = 2**24


def patched(way_out):
    """The spec that the first command merges into the pod template."""
    return way_out.typed_commands[0].change["spec"]["template"]["spec"]


@pytest.mark.parametrize("registry", ["", "docker.io/", "mirror.example:5000/hub/"])
def test_images_that_have_left_their_registry_get_their_new_place(registry):
    etcd = Installed()
    etcd.spec["initContainers"] = [{"name": "permissions", "image": f"{registry}bitnami/os-shell:12"}]
    etcd.change(image=f"{registry}bitnami/etcd:3.5.21", is_rolled_out=True)
    assert patched(etcd.diagnosis(serves(), NO_IMAGE, serves()).next.way_out) == {
        "containers": [{"name": "etcd", "image": f"{registry}bitnamilegacy/etcd:3.5.21"}],
        "initContainers": [{"name": "permissions", "image": f"{registry}bitnamilegacy/os-shell:12"}],
    }


@pytest.mark.parametrize("log", [DOWNGRADE, UNSUPPORTED])
@pytest.mark.parametrize("source", ["a survivor", "a revision", "the node"])
def test_older_etcd_over_newer_data_gets_the_release_of_the_data(log, source):
    newer, failed = "registry.example/etcd:3.6.4", crashes(log)
    etcd = Installed() if source == "the node" else Installed(image=newer).change(image=CONTAINER["image"])
    states = [failed]
    if source == "a survivor":
        states = [serves() | {"revision": 1}] * 2 + [failed]
    if source == "the node":
        failed["node"] = NodeEvidence(
            "node", images=("registry.example/etcd:3.7.0", "other/etcd:3.6.1", newer)
        )
    way_out = etcd.diagnosis(*states).next.way_out
    assert patched(way_out) == {"containers": [{"name": "etcd", "image": newer}]}


def test_image_that_is_not_known_is_not_guessed():
    way_out = Installed().diagnosis(crashes(DOWNGRADE)).next.way_out
    assert "set an image of etcd 3.6" in way_out.sentence
    assert way_out.commands[1:] == [
        "kubectl -n tenant edit statefulset etcd",
        "kubectl -n tenant delete pod etcd-0",
    ]


@pytest.mark.parametrize(
    ("change", "state", "is_rolled_out"),
    [
        ({"args": [*CONTAINER["args"], "--enable-v2"]}, crashes(UNKNOWN_FLAG), False),
        ({"args": [*CONTAINER["args"], "--enable-v2"]}, crashes(UNKNOWN_FLAG), True),
        ({"image": "bitnami/etcd:typo"}, NO_IMAGE, False),
        ({"command": ["/start.sh"]}, crashes("sh: not found\n"), False),
    ],
)
def test_template_that_has_never_worked_is_rolled_back(change, state, is_rolled_out):
    stop, undo, *_ = (
        Installed().change(**change, is_rolled_out=is_rolled_out).diagnosis(state).next.way_out.commands
    )
    assert ('"OnDelete"' in stop, undo) == (
        True,
        "kubectl -n tenant rollout undo statefulset etcd --to-revision=1",
    )


def test_pod_of_a_template_that_has_been_corrected_is_only_deleted():
    etcd = Installed(args=[*CONTAINER["args"], "--enable-v2"]).change(args=CONTAINER["args"])
    stop, delete, _ = etcd.diagnosis(crashes(UNKNOWN_FLAG) | {"revision": 1}).next.way_out.typed_commands
    assert ("template" in stop.change["spec"], str(delete)) == (False, "kubectl -n tenant delete pod etcd-0")


def test_flag_that_the_release_lacks_is_removed_if_no_earlier_template_exists():
    way_out = (
        Installed(args=["--enable-v2=true", *CONTAINER["args"]]).diagnosis(crashes(UNKNOWN_FLAG)).next.way_out
    )
    assert way_out.typed_commands[1].change[-1] == {
        "op": "remove",
        "path": "/spec/template/spec/containers/0/args/0",
    }


def test_higher_memory_limit_does_not_raise_the_request():
    way_out = (
        Installed(resources={"limits": {"memory": "96Mi"}})
        .diagnosis(crashes(reason="OOMKilled"))
        .next.way_out
    )
    resources = {"limits": {"memory": "1024Mi"}, "requests": {"memory": "96Mi"}}
    assert patched(way_out) == {"containers": [{"name": "etcd", "resources": resources}]}


@pytest.mark.parametrize(
    ("taint", "words"),
    [
        ("node.kubernetes.io/unschedulable:NoSchedule", "kubectl uncordon node-2"),
        ("dedicated:NoSchedule", '{"key":"dedicated","operator":"Exists","effect":"NoSchedule"}'),
        ("node.kubernetes.io/disk-pressure:NoSchedule", "describe pod etcd-1"),
    ],
)
def test_pod_that_its_node_does_not_take(taint, words):
    observed = Installed().observation(
        serves(), {"state": {}, "node": NodeEvidence("node-2", taints=(taint,))}, serves()
    )
    pod = observed.members[1].pod
    pod["spec"]["nodeName"] = ""
    pod["status"]["conditions"] = [{"type": "PodScheduled", "status": "False", "message": "0/3 nodes"}]
    assert words in assess(observed).next.way_out.commands[0]


def full_of_live_data(etcd, *failed):
    status = {"db_size": QUOTA, "db_size_in_use": QUOTA, "db_size_quota": QUOTA, "leader_id": "a1"}
    hashes = dict.fromkeys(ex.NAMES, HashKv(hash=1, compact_revision=5))
    majority = MajorityView(ex.LISTED, [Alarm(member_id="a0", alarm="NOSPACE")], hashes)
    return etcd.diagnosis(*[serves(**status)] * (3 - len(failed)), *failed, majority=majority).next.way_out


def with_config_file(text):
    etcd = Installed(args=["--config-file=/options/etcd.yml"])
    etcd.container["volumeMounts"].append({"name": "options", "mountPath": "/options"})
    etcd.spec["volumes"] = [{"name": "options", "configMap": {"name": "options"}}]
    etcd.config_maps.found["options"] = {"data": {"etcd.yml": f"data-dir: /data/etcd\n{text}"}}
    return etcd


@pytest.mark.parametrize(
    ("etcd", "words"),
    [
        (Installed(), f'{{"name":"ETCD_QUOTA_BACKEND_BYTES","value":"{2 * QUOTA}"'),
        (Installed(args=[f"--quota-backend-bytes={QUOTA}"]), f'"value":"--quota-backend-bytes={2 * QUOTA}"'),
        (Installed(args=["--quota-backend-bytes", str(QUOTA)]), f'args/1","value":"{2 * QUOTA}"'),
        (Installed(args=["--quota-backend-bytes=$(SIZE)"]), f'{{"name":"SIZE","value":"{2 * QUOTA}"'),
        (
            Installed(args=[f"exec etcd --quota-backend-bytes {QUOTA} --name a"]),
            f"-bytes {2 * QUOTA} --name a",
        ),
        (with_config_file(f"quota-backend-bytes: {QUOTA}\n"), rf"quota-backend-bytes: {2 * QUOTA}\n"),
        (
            with_config_file("listen-client-urls: http://a:2379\n"),
            rf"quota-backend-bytes: {2 * QUOTA}\nlisten-client",
        ),
    ],
)
def test_quota_is_raised_where_the_members_read_it(etcd, words):
    *edits, restarts = full_of_live_data(etcd).commands
    assert (words in edits[-1], '"OnDelete"' in edits[0]) == (True, True), edits
    steps = [each.split(" -c ")[0].removeprefix("until ") for each in restarts.split(" && ")[:-1]]
    assert steps == [
        *(f"kubectl -n tenant {verb} etcd-{n}" for n in (0, 2, 1) for verb in ("delete pod", "exec")),
        "kubectl -n tenant exec etcd-1",
    ]


def test_no_survivor_is_restarted_for_the_quota_while_a_member_is_down():
    (only,) = full_of_live_data(Installed(), crashes(ex.DAMAGED)).commands
    assert only.endswith("alarm disarm")


def test_script_with_a_password_is_not_printed():
    etcd = Installed(args=[f"PASSWORD=hunter2 exec etcd --quota-backend-bytes={QUOTA}"])
    assert "hunter2" not in str(full_of_live_data(etcd))


def test_alarm_neither_holds_back_nor_hides_the_pods_that_are_restarted():
    etcd = Installed("OrderedReady", readinessProbe=NEEDS_QUORUM)
    del etcd.service["spec"]["publishNotReadyAddresses"]
    publish, edit, restarts = full_of_live_data(etcd).commands
    assert ("patch service" in publish, "/health?exclude=NOSPACE" in edit) == (True, True)
    assert restarts.index("etcd-0") < restarts.index("etcd-1") < restarts.index("etcd-2")


@pytest.mark.parametrize("members", [1, 3])
@pytest.mark.parametrize(("publishes", "ready"), [(False, "False"), (False, "True"), (True, "False")])
def test_service_publishes_unready_pods_before_a_client_pod_asks_for_their_names(members, publishes, ready):
    etcd = Installed()
    etcd.service["spec"]["publishNotReadyAddresses"] = publishes
    states = [serves(leader_id="a0")] * members
    observed = etcd.observation(
        *states, majority=MajorityView(alarms=[Alarm(member_id="a0", alarm="NOSPACE")])
    )
    observed.members[0].pod["status"]["conditions"][0]["status"] = ready
    observed = replace(observed, trial_client=TrialClient("client", observed.etcdctl))
    first, *_, before_disarm, disarm, _ = way_to_free_space(observed, observed.statuses).commands
    is_hidden = not publishes and ready == "False"
    assert disarm.endswith("alarm disarm")
    assert ("patch service" in first, before_disarm.startswith("until ")) == (is_hidden, is_hidden)


HOOK = {"lifecycle": {"preStop": {"exec": {"command": ["/prestop.sh"]}}}}


def test_no_pasted_command_runs_the_hook_of_a_member_that_serves():
    etcd = Installed(**HOOK)
    assert not any("delete" in each for each in full_of_live_data(etcd).commands)
    etcd.stateful_set["metadata"]["annotations"] = {FORMER: '{"type":"RollingUpdate"}'}
    etcd.stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
    for updated, commands in ((1, 0), (3, 1)):
        etcd.stateful_set["status"] |= {"replicas": 3, "updatedReplicas": updated}
        assert len(way_back(etcd.stateful_set).commands) == commands


HELM = {"annotations": {"meta.helm.sh/release-name": "shop"}}
SCRIPTS = {"env": [{"name": "ETCD_ON_K8S", "value": "yes"}]}


@pytest.mark.parametrize(
    ("metadata", "container", "words"),
    [
        (
            HELM,
            SCRIPTS,
            "Helm release shop would undo this: set resources.limits.memory=1024Mi in its values",
        ),
        (HELM, {}, "Helm release shop would undo this: make the same change in its values"),
        ({"labels": {"argocd.argoproj.io/instance": "shop"}}, {}, "(argocd app set shop --sync-policy none)"),
        ({"labels": {"kustomize.toolkit.fluxcd.io/name": "shop"}}, SCRIPTS, "Flux applies the StatefulSet"),
        ({"ownerReferences": [{"apiVersion": "a/v1", "kind": "Store", "name": "b"}]}, {}, "Store b owns"),
    ],
)
def test_owner_of_the_stateful_set_is_named(metadata, container, words):
    etcd = Installed(resources={"limits": {"memory": "96Mi"}}, **container)
    etcd.stateful_set["metadata"] |= metadata
    assert words in etcd.diagnosis(crashes(reason="OOMKilled")).next.way_out.afterwards


@pytest.mark.parametrize(
    "stored", ['{"type":"RollingUpdate","rollingUpdate":{"partition":1}}', "[", "[]", "{}"]
)
def test_way_back_has_the_stored_strategy_and_nothing_else(stored):
    stateful_set = Installed().stateful_set
    stateful_set["metadata"]["annotations"] = {FORMER: stored}
    assert way_back(stateful_set) is None
    stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
    strategies = [
        each.change["spec"]["updateStrategy"]
        for each in getattr(way_back(stateful_set), "typed_commands", [])
    ]
    assert strategies == ([json.loads(stored)] if "RollingUpdate" in stored else [])

"""Which crash gets a start without the data, what isolates that start, and which result refuses a replacement."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import Logs
from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.pods.isolated_pod import exports_options, isolated_pod, lacks_inputs
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.container_options import OBSERVED, etcd_options
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.replacement.preflight.cause import (
    IsolatedStart,
    check_isolated_start,
    diagnosis_after_trial,
    try_isolated_starts,
)
from replace_etcd.settings import Settings
from tests.support.scripted.script import TARGET
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import Installed, crashes, serves, waits

UNKNOWN = crashes(ex.line("fatal", "bad key for /data/etcd"))
FORBIDDEN = crashes() | {"logs": Logs(unread="forbidden", is_forbidden=True)}
SCRIPT = """# exec etcd --help
[ -d /data/member ] || etcdctl member add "$POD"
exec etcd --name ${POD} --initial-cluster $(peers | tr ' ' ,) \\
  --cert-file="/tls/${POD}.crt" 2>&1 | tee /log
"""


def trial_of(etcd):
    target = TARGET.model_copy(update={"container": "etcd"})
    return isolated_pod(new_pod(etcd.stateful_set, "etcd-2"), target, Settings(), "node-3")


def test_trial_of_a_pod_with_observed_options_can_be_sent():
    pod = new_pod(Installed().stateful_set, "etcd-2")
    etcd = pod.container_spec("etcd")
    pod = pod.with_container(etcd.with_fields({OBSERVED: etcd_options(etcd)}))
    trial = isolated_pod(pod, TARGET.model_copy(update={"container": "etcd"}), Settings(), "node-3")
    assert OBSERVED not in json.dumps(trial.json)


@pytest.mark.parametrize(
    ("state", "is_tried"),
    [
        (UNKNOWN, True),
        (FORBIDDEN, True),
        (crashes(ex.DAMAGED), False),
        (crashes("Error: bad member ID arg\n"), False),
        (waits(ex.SERVED), False),
    ],
)
async def test_only_a_crash_that_may_not_come_from_the_data_is_tried(state, is_tried):
    """The attempt has no tools, so any request would fail."""
    observed = Installed().observation(serves(), serves(), state)
    attempt = SimpleNamespace(request=SimpleNamespace(dry_run=is_tried))
    members = SimpleNamespace(observed=observed, diagnosis=assess(observed))
    assert len(await try_isolated_starts(attempt, members, TARGET)) == is_tried


@pytest.mark.parametrize(
    ("words", "command"),
    [
        ([], ["etcd"]),
        (["/bin/etcd", "--data-dir", "/data", "-initial-cluster=a=b", "--a", "1"], ["/bin/etcd", "--a", "1"]),
        (["--enable-log-rotation", "--a=1", "--discovery-srv=b"], ["etcd", "--a=1"]),
        (["sh", "-ec", SCRIPT], ["etcd", "--cert-file=/tls/$(POD).crt"]),
    ],
)
def test_only_etcd_runs_and_without_the_flags_of_its_cluster(words, command):
    (container,) = trial_of(Installed(args=words))["spec"]["containers"]
    assert (container["command"], "args" in container) == (command, False)
    assert {"name": "POD", "value": "etcd-2"} in container["env"]


@pytest.mark.parametrize(
    "words",
    [
        ["/launcher"],
        ["etcd", "--config-file=/a"],
        ["etcd", "$(POD)"],
        ["sh", "-c", "exec etcd --a=$computed"],
    ],
)
def test_unknown_options_are_not_tried(words):
    with pytest.raises(NotFound):
        trial_of(Installed(args=words))


def test_trial_has_the_secrets_and_nothing_that_reaches_the_cluster():
    variables = {"ETCD_INITIAL_CLUSTER": "a=https://a:2380", "ETCD_LISTEN_PEER_URLS": "https://0.0.0.0:2380"}
    env = [{"name": name, "value": value} for name, value in variables.items()]
    etcd = Installed(env=env, lifecycle={"preStop": {}})
    etcd.spec |= {
        "hostNetwork": True,
        "initContainers": [{"name": "join", "image": "a"}],
        "volumes": [{"name": "key", "secret": {}}, {"name": "node", "hostPath": {"path": "/"}}],
    }
    trial = trial_of(etcd)
    spec = trial["spec"]
    (container,) = trial.containers
    assert [volume["name"] for volume in spec["volumes"]] == ["key", "replace-etcd-trial"]
    assert not any(map((spec | container).get, ("hostNetwork", "subdomain", "initContainers", "lifecycle")))
    assert "app" not in trial["metadata"]["labels"]
    assert etcd_options(container).stated("initial-cluster") == "etcd-2=https://127.0.0.1:2380"
    assert etcd_options(container).stated("listen-client-urls") == "http://127.0.0.1:2379"


@pytest.mark.parametrize(
    ("state", "start", "verdict"),
    [
        (UNKNOWN, IsolatedStart(), "ok"),
        (UNKNOWN, IsolatedStart("bad key for /trial"), "refuse"),
        (UNKNOWN, IsolatedStart("open /rendered: no such file or directory"), "warn"),
        (UNKNOWN, IsolatedStart(why_unknown="not admitted"), "warn"),
        (UNKNOWN, IsolatedStart("auth: invalid auth options", lacks_inputs=True), "warn"),
        (UNKNOWN, IsolatedStart("bad key for /trial", lacks_inputs=True), "refuse"),
        (FORBIDDEN, IsolatedStart("bad key", lacks_inputs=True), "warn"),
        (FORBIDDEN, IsolatedStart("bad key"), "refuse"),
        (FORBIDDEN, IsolatedStart("open /rendered: no such file or directory"), "warn"),
    ],
)
def test_same_failure_without_the_data_refuses(state, start, verdict):
    observed = Installed().observation(serves(), serves(), state)
    check = check_isolated_start(observed, "etcd-2", start, ["Secret key"])
    advice = str(diagnosis_after_trial(assess(observed), [check]).next.remedy)
    assert check.verdict == verdict
    assert ("Secret key" if verdict == "refuse" else "replace-etcd start") in advice


@pytest.mark.parametrize(("is_named", "verdict"), [(False, "refuse"), (True, "warn")])
def test_changed_input_refuses_if_the_trial_shows_nothing(is_named, verdict):
    observed = replace(
        Installed().observation(serves(), serves(), UNKNOWN), changed_at={"Secret key": ex.NOW}
    )
    check = check_isolated_start(
        observed, "etcd-2", IsolatedStart(why_unknown="a launcher"), [], is_named=is_named
    )
    assert (check.verdict, "Secret key" in check.remedy) == (verdict, True)


@pytest.mark.parametrize("first", ["", "export A=1\n", ". /config/env\n", "ETCD_AUTH_TOKEN=jwt\n"])
def test_variables_of_a_script_are_noticed(first):
    assert exports_options(Container({"args": ["sh", "-c", first + SCRIPT]})) == bool(first)


@pytest.mark.parametrize(("is_named", "verdict"), [(False, "refuse"), (True, "warn")])
def test_another_crash_refuses_unless_the_member_is_named(is_named, verdict):
    observed = Installed().observation(serves(), serves(), UNKNOWN)
    check = check_isolated_start(observed, "etcd-2", IsolatedStart("bad cipher"), [], is_named=is_named)
    assert (check.verdict, "--replica etcd-2" in check.remedy) == (verdict, True)


@pytest.mark.parametrize(
    ("flag", "variables", "is_lacking"),
    [
        ("--auth-token=jwt,priv-key=/shared/key.pem", {}, True),
        ("--debug", {"ETCD_AUTH_TOKEN": "jwt,priv-key=/shared/key.pem"}, True),
        ("--key-file=$(KEYS)/tls.key", {"KEYS": "/shared"}, True),
        ("--log-outputs=stderr", {"CACHE": "/shared/cache"}, False),
        ("--key-file=/secret/tls.key", {}, False),
        ("--key-file=/secret/shared/tls.key", {}, False),
        ("--key-file=/shared-keys/tls.key", {}, False),
    ],
)
def test_volume_is_lacking_only_if_an_option_names_it(flag, variables, is_lacking):
    secret, shared = {"name": "secret", "mountPath": "/secret"}, {"name": "shared", "mountPath": "/shared/"}
    env = [{"name": name, "value": value} for name, value in variables.items()]
    fields = {"command": ["etcd", flag], "env": env}
    trial, own = (Container(fields | {"volumeMounts": mounts}) for mounts in ([secret], [secret, shared]))
    assert lacks_inputs(trial, own) == is_lacking


def test_variable_that_an_init_container_writes_is_left_out_and_makes_the_trial_inconclusive():
    source = {"fileKeyRef": {"volumeName": "env", "path": "env", "key": "TOKEN"}}
    etcd = Installed(env=[{"name": "ETCD_AUTH_TOKEN", "valueFrom": source}])
    (trial,) = trial_of(etcd).containers
    assert "ETCD_AUTH_TOKEN" not in trial.env_values
    assert lacks_inputs(trial, Container(etcd.container))

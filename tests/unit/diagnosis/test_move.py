"""`diagnose` offers a new volume beside the repair, wherever a member cannot or should not stay on its volume."""

from dataclasses import replace

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import Logs, NodeEvidence
from replace_etcd.kubernetes.objects import PersistentVolume, Pod
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis import recording
from tests.unit.diagnosis.installed import Installed, crashes, serves
from tests.unit.diagnosis.observations import SLOW, with_member
from tests.unit.diagnosis.refusals import refusals_of_start

TAINTED = NodeEvidence("node", is_ready=True, taints=("retired:NoSchedule",))
UNSCHEDULED = {"type": "PodScheduled", "status": "False", "message": "1 node(s) were unschedulable"}
OFFER = "--replica etcd-1 --new-volume"


def crash(error):
    return {"logs": Logs(ex.line("fatal", "failed to create WAL", error))}


def advice(fate, *others, **evidence):
    return assess(with_member(["healthy", fate, *(others or ["healthy"])], **evidence)).next.remedy


@pytest.mark.parametrize(
    ("fate", "evidence"),
    [
        ("damaged", crash("write /data/0.tmp: no space left on device")),
        ("damaged", crash("open /data/0.tmp: read-only file system")),
        ("damaged", {"node": TAINTED}),
        ("damaged", {"pod": Pod({"metadata": {}, "spec": {}, "status": {"conditions": [UNSCHEDULED]}})}),
        ("node down", {"is_volume_lost": True}),
        ("healthy", {"logs": Logs(SLOW)}),
        ("hangs", {"logs": Logs(ex.SERVED + SLOW)}),
    ],
)
def test_move_is_offered_beside_the_repair(fate, evidence):
    remedy = advice(fate, **evidence)
    assert OFFER in remedy.afterwards
    assert remedy.commands
    assert not any("--new-volume" in command for command in remedy.commands)


@pytest.mark.parametrize(
    "fate", ["healthy", "damaged", "hangs", "node down", "image", "out of memory", "lags"]
)
def test_no_move_is_offered_for_a_problem_that_another_volume_has_too(fate):
    assert "--new-volume" not in str(advice(fate))


@pytest.mark.parametrize("others", [["damaged"], ["healthy", "healthy", "image"]])
def test_no_move_is_offered_while_another_member_has_failed(others):
    assert "--new-volume" not in str(advice("damaged", *others, **crash("no space left on device")))


def test_full_volume_gets_a_replacement_that_measures_the_room():
    remedy = advice("damaged", **crash("write /data/0.tmp: no space left on device"))
    assert remedy.commands[0].endswith("start --user-cluster tenant --stateful-set etcd --replica etcd-1")
    assert "if the room is not enough, expand the volume" in remedy.afterwards
    assert "describe" not in remedy.afterwards


@pytest.mark.parametrize("fate", ["damaged", "removed"])
def test_move_comes_first_if_the_directory_is_gone(fate):
    event = ex.event("FailedMount", 'MountVolume.NewMounter initialization failed: path "/d" does not exist')
    pod = ex.pod({"waiting": {"reason": "ContainerCreating"}}, restarts=0)
    assert advice(fate, pod=pod, events=[event], logs=Logs()).commands[0].endswith(OFFER)


def test_no_move_is_offered_if_the_missing_directory_is_that_of_a_shared_claim():
    observed = recording.load("node-is-reinstalled")[0]
    first, own, last = observed.members
    shared = replace(own, volumes={"backups": own.volumes["data-etcd-1"]})
    diagnosis = assess(replace(observed, members=[first, shared, last]))
    assert diagnosis.next.remedy.action.startswith("mount or restore the quoted directory")
    assert "new volume" not in f"{diagnosis.summary} {diagnosis.next.remedy}"


@pytest.mark.parametrize(
    ("name", "action"), [("node-is-reinstalled", "mount or restore"), ("old-log-files-pile-up", "replace")]
)
def test_no_move_is_offered_for_a_pod_with_a_second_claim(name, action):
    observed = recording.load(name)[0]
    first, own, last = observed.members
    volumes = [
        *own.pod.spec["volumes"],
        {"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}},
    ]
    own = replace(own, pod=own.pod.with_spec({"volumes": volumes}))
    remedy = assess(replace(observed, members=[first, own, last])).next.remedy
    assert remedy.action.startswith(action)
    assert "--new-volume" not in str(remedy)


def test_a_tolerated_taint_is_no_reason_to_move():
    pod = ex.pod(ex.BACK_OFF, {"exitCode": 1})
    pod["spec"]["tolerations"] = [{"key": "retired", "value": "yes"}]
    assert "--new-volume" not in str(advice("damaged", node=TAINTED, pod=pod))


FULL = ex.line("fatal", "failed to create WAL", "write /data/0.tmp: no space left on device")
OLDER = serves() | {"revision": 1}


def is_offered(observed):
    return OFFER in str(assess(observed).next.remedy)


@pytest.mark.parametrize(
    ("error", "is_cured"),
    [
        ("open /data/member: permission denied", True),
        ("open /token/key: permission denied", False),
        ("open /token/log: read-only file system", False),
        ("write /token/log: no space left on device", False),
        ("read /token/key: input/output error", False),
        ("flock /token/key: errno 524", False),
    ],
)
def test_move_is_offered_only_for_a_file_on_a_claim(error, is_cured):
    mounts = [{"name": "data", "mountPath": "/data"}, {"name": "token", "mountPath": "/token"}]
    failed = crashes(ex.line("fatal", "discovery failed", error))
    assert is_offered(Installed(volumeMounts=mounts).observation(serves(), failed, serves())) is is_cured


@pytest.mark.parametrize(("strategy", "is_accepted"), [("OnDelete", True), ("RollingUpdate", False)])
def test_no_move_is_offered_while_a_rollout_would_restart_a_survivor(strategy, is_accepted):
    etcd = Installed().change(image="other.example/etcd:3.5.1")
    etcd.stateful_set["spec"]["updateStrategy"] = {"type": strategy}
    assert is_offered(etcd.observation(serves(), crashes(FULL) | {"revision": 1}, OLDER)) is is_accepted


def test_no_move_is_offered_with_a_template_that_no_member_has_run():
    etcd = Installed().change(image="other.example/etcd:3.5.1")
    etcd.stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
    assert not is_offered(etcd.observation(OLDER, crashes(FULL), OLDER))


def test_no_move_is_offered_if_the_new_pod_would_lack_memory():
    etcd = Installed(resources={"limits": {"memory": "1Gi"}})
    observed = etcd.observation(serves(), crashes(FULL), serves())
    assert is_offered(observed)
    etcd.container["resources"] = {"limits": {"memory": "32Mi"}}
    assert not is_offered(etcd.observation(serves(), crashes(FULL), serves()))


@pytest.mark.parametrize(
    ("evidence", "conclusion"),
    [
        ({"volumes": {"data": PersistentVolume()}}, "once somebody confirms that the machine is off"),
        ({"volumes": {"data": PersistentVolume()}, "is_volume_lost": True}, "only with a new volume"),
        ({"volumes": {}}, "may cure this"),
    ],
)
def test_confirmation_is_promised_only_for_a_volume_that_can_leave_the_dead_node(evidence, conclusion):
    assert conclusion in assess(with_member(["healthy", "node down", "healthy"], **evidence)).summary


@pytest.mark.parametrize("is_named", [True, False])
def test_member_on_a_full_volume_is_replaced_only_if_a_person_names_it(is_named):
    observed = recording.load("old-log-files-pile-up")[0]
    assert bool(refusals_of_start(observed, in_place=True, is_named=is_named)) is not is_named

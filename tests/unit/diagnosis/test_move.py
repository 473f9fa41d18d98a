"""`diagnose` offers a new volume beside the repair, wherever a member cannot or should not stay on its volume."""

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.observation.value import Logs, NodeEvidence
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.observations import SLOW, with_member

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
        ("damaged", {"pod": {"metadata": {}, "spec": {}, "status": {"conditions": [UNSCHEDULED]}}}),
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


def test_a_tolerated_taint_is_no_reason_to_move():
    pod = ex.pod(ex.BACK_OFF, {"exitCode": 1})
    pod["spec"]["tolerations"] = [{"key": "retired", "value": "yes"}]
    assert "--new-volume" not in str(advice("damaged", node=TAINTED, pod=pod))

"""The judge of a recovery finds each broken promise."""

from dataclasses import replace

import pytest

from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Action
from replace_etcd.models.result import Outcome
from tests.lab.matrix.recovery.judge import Observed, Recovery, judge
from tests.support.recoveries.recovery import KEPT
from tests.support.scripted.scripted_recovery import PODS, recovery_record

CLIENT = "statefulsets", "kube-apiserver"
OLD = f"disk{KEPT}kube-etcd-2/token/old/member/snap/db"
BEFORE = Observed(
    workloads={CLIENT: ({"replicas": 3}, set()), "pods": []},
    pods=dict.fromkeys(PODS, ("node", "StatefulSet")),
    running=frozenset(PODS[2:]),
    databases={"disk/member/snap/db": 1},
    logs={},
)
RESTORED = replace(
    BEFORE,
    databases={"disk/member/snap/db": 2, OLD: 1},
    kept=frozenset([OLD]),
    keys={pod: frozenset("a") for pod in PODS},
    clusters=frozenset("1"),
)
HELD = replace(
    RESTORED,
    workloads={CLIENT: ({"replicas": 0}, set())},
    record=recovery_record(Phase.SWITCHING, reason="a disk is full"),
)
DELETED = replace(RESTORED, databases={"disk/member/snap/db": 2}, kept=frozenset())
RESTORE = Recovery(Action.RESTORE, BEFORE, frozenset("a"), may_roll_back=True)
UNDO = replace(RESTORE, action=Action.UNDO, before=RESTORED, old_data=BEFORE.databases)
DELETE = replace(RESTORE, action=Action.DELETE_OLD_DATA, before=RESTORED)
UNDONE = replace(RESTORED, databases={"disk/member/snap/db": 1, OLD: 2})
TWO = replace(RESTORED, members=dict.fromkeys(PODS[::2], False), starts=dict.fromkeys(PODS, ("uid", 0)))
ADD = replace(RESTORE, before=TWO, adds_member=True)
BACK, DONE, LEFT = Outcome.ROLLED_BACK, Outcome.RECOVERED, Outcome.LEFT_INCOMPLETE


@pytest.mark.parametrize(
    ("recovery", "outcome", "after", "change", "words"),
    [
        (RESTORE, BACK, BEFORE, {"workloads": HELD.workloads}, "not as before"),
        (RESTORE, BACK, BEFORE, {"workloads": {"pods": ["etcd-recovery-0"]}}, "not as before"),
        (RESTORE, BACK, BEFORE, {"pods": dict.fromkeys(PODS, ("node", "ConfigMap"))}, "the pods were"),
        (RESTORE, BACK, BEFORE, {"running": frozenset()}, "does not run"),
        (RESTORE, BACK, BEFORE, {"kept": frozenset([f"{KEPT}/new/db"])}, "files are left"),
        (RESTORE, BACK, BEFORE, {"databases": RESTORED.databases}, "has switched"),
        (RESTORE, DONE, RESTORED, {"databases": BEFORE.databases}, "has not done its work"),
        (RESTORE, DONE, RESTORED, {"databases": DELETED.databases}, "old data is deleted"),
        (RESTORE, DONE, RESTORED, {"keys": dict.fromkeys(PODS, frozenset())}, "writes are missing"),
        (RESTORE, DONE, RESTORED, {"keys": {}}, "serve"),
        (RESTORE, DONE, RESTORED, {"clusters": frozenset("12")}, "clusters"),
        (RESTORE, DONE, RESTORED, {"kept": frozenset([OLD, f"{KEPT}/partial-1/db"])}, "files are left"),
        (RESTORE, DONE, RESTORED, {"record": HELD.record}, "its record is left"),
        (RESTORE, LEFT, HELD, {"record": None}, "has no record"),
        (RESTORE, LEFT, HELD, {"record": recovery_record(Phase.SWITCHING)}, "no reason"),
        (RESTORE, LEFT, HELD, {"record": recovery_record(Phase.STOPPING)}, "not rolled back"),
        (RESTORE, LEFT, HELD, {"workloads": BEFORE.workloads}, "clients run"),
        (UNDO, DONE, UNDONE, {"databases": UNDONE.databases | {"other/member/snap/db": 3}}, "every volume"),
        (ADD, BACK, TWO, {"starts": dict.fromkeys(PODS, ("uid", 1))}, "restarted"),
        (ADD, BACK, TWO, {"members": {PODS[1]: True}}, "a learner is left"),
        (ADD, BACK, TWO, {"keys": {}}, "do not serve"),
        (DELETE, DONE, DELETED, {"kept": RESTORED.kept}, "old data is left"),
        (DELETE, DONE, DELETED, {"databases": {}}, "data in use"),
    ],
)
def test_broken_promise_is_found(recovery, outcome, after, change, words):
    assert judge(recovery, outcome, after) == []
    assert words in "; ".join(judge(recovery, outcome, replace(after, **change)))


def test_a_fault_that_passes_is_no_reason_to_roll_back():
    assert judge(replace(RESTORE, may_roll_back=False), BACK, BEFORE)

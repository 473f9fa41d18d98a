"""No advice starts a pod that bitnami's disaster recovery could make delete its data."""

from dataclasses import replace

import pytest

from replace_etcd.diagnosis.cautions import cautions_about
from replace_etcd.diagnosis.changes import Change
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.repairs import way_to_roll
from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.kubernetes.shapes.disaster_recovery import VARIABLE, may_be_on, turned_off
from replace_etcd.models.etcd_diagnosis import ActionKind
from replace_etcd.observation.value import MajorityView, NodeEvidence
from replace_etcd.recovery.target import _check_start
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import (
    CONTAINER,
    KILLED,
    NEEDS_QUORUM,
    Installed,
    crashes,
    serves,
    unresolved,
    waits,
)
from tests.unit.recovery.targets import target

SNAPSHOTS = {"volumeMounts": [*CONTAINER["volumeMounts"], {"name": "snapshots", "mountPath": "/snapshots"}]}
FULL = MajorityView(alarms=[Alarm(member_id="a0", alarm="NOSPACE")])
OUT_OF_MEMORY = crashes(reason="OOMKilled")
WRONG_FLAG = crashes("flag provided but not defined: -wrong\nUsage:\n")
WAITS = waits(unresolved("etcd-1.etcd.tenant.svc.cluster.local"))
LOST = {"state": ex.running(), "answer": None, "node": NodeEvidence("node-1", is_ready=False)}
OFF = f'{{"name":"{VARIABLE}","value":"no","valueFrom":null}}'


def variable(*values):
    entries = [{"value": each} if isinstance(each, str) else {"valueFrom": each} for each in values]
    other = {"name": "OTHER", "value": "yes"}
    return {"env": [*CONTAINER["env"], other, *({"name": VARIABLE, **each} for each in entries)]}


def patched(installed):
    installed.stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
    return installed.change(**variable("no"))


def only_turns_off(way_out):
    return [OFF in each and '"type":"OnDelete"' in each for each in way_out.commands] == [True]


@pytest.mark.parametrize(
    ("states", "majority"),
    [
        pytest.param([OUT_OF_MEMORY] * 3, None, id="memory"),
        pytest.param([crashes(events=KILLED)] * 3, None, id="probe"),
        pytest.param([WRONG_FLAG] * 3, None, id="flag"),
        pytest.param([WAITS] * 3, None, id="names"),
        pytest.param([WAITS, None, None], None, id="held back"),
        pytest.param([WAITS, LOST, LOST], None, id="nodes"),
        pytest.param([crashes(ex.DAMAGED)] * 3, None, id="restore"),
        pytest.param([serves(db_size=2**31)] * 3, FULL, id="alarm"),
        pytest.param([serves(), serves(), OUT_OF_MEMORY], FULL, id="one member during an alarm"),
    ],
)
def test_the_only_advice_is_to_turn_the_option_off(states, majority):
    installed = Installed("OrderedReady", readinessProbe=NEEDS_QUORUM, **variable("yes"))
    found = installed.diagnosis(*states, majority=majority)
    remedies = [found.next.way_out, found.way_out, *(each.way_out for each in found.failed if each.way_out)]
    assert found.next.kind is ActionKind.REPAIR
    assert all(map(only_turns_off, remedies)), remedies


def test_recovery_is_refused_while_it_would_start_etcd_with_the_option():
    def refusals(installed):
        checks = _check_start(installed.observation(*[crashes(ex.DAMAGED)] * 3), target())
        return [each for each in checks if each.verdict == "refuse"]

    installed = Installed(**variable("yes"))
    assert [*map(only_turns_off, refusals(installed))] == [True]
    assert refusals(Installed(**variable("no"))) == []


@pytest.mark.parametrize("replicas", [0, 1])
def test_no_scale_up_is_advised(replicas):
    observed = Installed(**variable("yes")).observation(*[WAITS] * replicas, *[None] * (3 - replicas))
    scaled = replace(observed, members=observed.members[:replicas], former=observed.members[replicas:])
    assert only_turns_off(assess(scaled).next.way_out)


def test_no_member_that_serves_is_restarted():
    observed = Installed(**variable("yes")).observation(*[serves()] * 3)
    assert only_turns_off(way_to_roll(observed, Change("raise the quota"), ["etcd-0"]))


@pytest.mark.parametrize(
    ("container", "is_on"),
    [
        *((variable(each), True) for each in ("yes", "YES", "True", "1", "$(OTHER)", "$(UNREAD)")),
        *((variable(each), False) for each in ("no", "false", "0", "")),
        (variable("no", "yes"), True),
        (variable("yes", "no"), False),
        (variable({"configMapKeyRef": {"name": "yes", "key": VARIABLE}}), True),
        (variable({"configMapKeyRef": {"name": "no", "key": VARIABLE}}), False),
        (variable({"secretKeyRef": {"name": "unread", "key": VARIABLE}}), True),
        ({"envFrom": [{"configMapRef": {"name": "yes"}}], **SNAPSHOTS}, True),
        ({"envFrom": [{"configMapRef": {"name": "no"}}], **SNAPSHOTS}, False),
        ({"envFrom": [{"configMapRef": {"name": "yes"}}], **SNAPSHOTS, **variable("no")}, False),
        ({"envFrom": [{"secretRef": {"name": "unread"}}], **SNAPSHOTS}, True),
        ({"envFrom": [{"secretRef": {"name": "unread"}}]}, False),
    ],
)
def test_each_source_and_spelling_counts(container, is_on):
    installed = Installed(resources={"limits": {"memory": "1Gi"}}, **container)
    installed.config_maps.found |= {each: {"data": {VARIABLE: each}} for each in ("yes", "no")}
    assert (VARIABLE in str(cautions_about(installed.observation(*[serves()] * 3)))) is is_on
    assert ("delete pod" in str(installed.diagnosis(*[OUT_OF_MEMORY] * 3).next.way_out)) is not is_on
    assert not may_be_on(turned_off({"spec": installed.spec})["spec"]["containers"][0])


def test_failed_pods_are_created_again_before_the_repair():
    installed = patched(Installed(**variable("yes")))
    old = [each | {"revision": 1} for each in (serves(leader_id="0"), OUT_OF_MEMORY, LOST)]
    assert installed.diagnosis(*old).next.way_out.commands == [
        "kubectl -n tenant delete pod etcd-1",
        "kubectl -n tenant delete pod etcd-2 --wait=false",
    ]
    assert "memory" in installed.diagnosis(old[0], OUT_OF_MEMORY, OUT_OF_MEMORY).next.way_out.sentence
    assert VARIABLE in str(cautions_about(installed.observation(*[serves() | {"revision": 1}] * 3)))


def test_a_rollout_is_stopped_because_it_may_create_a_pod_from_the_old_template():
    installed = Installed(**variable("yes")).change(**variable("no"))
    assert only_turns_off(installed.diagnosis(*[OUT_OF_MEMORY | {"revision": 1}] * 3).next.way_out)


def test_a_rollback_keeps_the_option_off():
    installed = patched(Installed(**variable("yes")).change(args=[*CONTAINER["args"], "--wrong"]))
    _, undo, off, delete, *_ = installed.diagnosis(*[WRONG_FLAG] * 3).next.way_out.commands
    assert ("--to-revision=1" in undo, OFF in off, "delete pod" in delete) == (True, True, True)


def test_turning_the_option_off_is_not_taken_for_the_cause():
    installed = patched(Installed(args=[*CONTAINER["args"], "--wrong"], **variable("yes")))
    assert "remove --wrong" in installed.diagnosis(*[WRONG_FLAG] * 3).next.way_out.sentence


def test_a_replacement_among_healthy_peers_and_a_single_member_need_no_precaution():
    installed = Installed(**variable("yes"))
    assert installed.diagnosis(serves(), serves(), crashes(ex.DAMAGED)).next.kind is ActionKind.REPLACE
    assert VARIABLE not in str(installed.diagnosis(OUT_OF_MEMORY).next.way_out)

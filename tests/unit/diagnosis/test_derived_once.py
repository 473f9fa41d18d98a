"""A diagnosis derives each value only once, and a changed copy of an observation derives its own values."""

from dataclasses import replace
from unittest.mock import Mock

from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.judge import diagnose, diagnosis_of
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.observations import observation


def test_repair_is_decided_once_for_all_failed_members():
    incident = incident_of(observation(["out of memory"] * 3))
    decide_repair = Mock(wraps=incident.decide_repair)
    diagnosis = diagnosis_of(replace(incident, decide_repair=decide_repair))
    assert [member.cause for member in diagnosis.failed] == ["out_of_memory"] * 3
    assert decide_repair.call_count == 1


def test_changed_copy_has_no_value_of_its_original():
    healthy = observation(["healthy"] * 3)
    assert diagnose(healthy).is_healthy
    crashed = {"pod": ex.pod(ex.BACK_OFF), "answer": ex.NO_ANSWER}
    changed = replace(healthy, members=[replace(member, **crashed) for member in healthy.members])
    assert (changed.statuses, changed.following, changed.has_majority) == ({}, {}, False)
    assert not any(member.is_running for member in changed.members)
    assert replace(healthy) == healthy

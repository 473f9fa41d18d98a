"""Each rule of the judge, with a case that breaks it and a case that keeps it. The members are a, b and c."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from lab.models import ClientHarm, Evidence, Probe
from replace_etcd.diagnosis.repair.alarms import why_alarm_may_return
from tests.lab.disturbances.judge import LONGEST_ELECTION, Promise, after_vote, at_rest, losses, meanwhile


def probe(reading="", stopped="", *, writes=True):
    return Probe(reading=set(reading), stopped=set(stopped), accepts_writes=writes and bool(reading))


HEALTHY = Promise(frozenset("abc"), probe("abc"))
FULL = replace(HEALTHY, before=probe("abc", writes=False))
DEGRADED = replace(HEALTHY, before=probe("ab"))
DOWN = replace(HEALTHY, before=probe())
WITH_PAUSE = replace(HEALTHY, plan=("restart the members together: etcd pauses until they have started",))
OUTDATED = replace(WITH_PAUSE, is_outdated=True)
WITHOUT_A = replace(HEALTHY, cost=frozenset("a"))
FULL_WITHOUT_A = replace(FULL, plan=(why_alarm_may_return(["a"]),), cost=frozenset("a"))
UNDO = replace(HEALTHY, plan=("return to the data from before the recovery 1, and keep the present data",))


def assert_finds(found, words):
    assert [words in finding for finding in found] == ([True] if words else []), found


@pytest.mark.parametrize(
    ("promise", "now", "outcome", "words"),
    [
        (replace(DEGRADED, cost=frozenset("a")), probe(), None, ""),
        (replace(DEGRADED, cost=frozenset("a"), new_voters=frozenset("c")), probe(), None, "reads fail on b"),
        (FULL, probe("abc", writes=False), "rolled_back", ""),
        (FULL, probe(), "rolled_back", "reads fail on a, b, c"),
        (FULL, probe("ab", writes=False), "left_incomplete", "reads fail on c"),
        (FULL, probe("abc", writes=False), "recovered", "writes fail"),
        (FULL, probe("abc"), "recovered", ""),
        (FULL_WITHOUT_A, probe("bc", writes=False), "recovered", "writes fail"),
        (FULL_WITHOUT_A, probe("abc", writes=False), "recovered", ""),
        (HEALTHY, probe("abc", writes=False), "refused", "writes fail"),
        (DEGRADED, probe("ab"), "refused", ""),
        (DEGRADED, probe("ab"), "replaced", "reads fail on c"),
        (DOWN, probe(), "rolled_back", ""),
        (DOWN, probe(), "recovered", "reads fail"),
        (WITH_PAUSE, probe(), None, "the run waits, but reads fail"),
        (WITHOUT_A, probe("bc"), "recovered", ""),
        (WITHOUT_A, probe(), None, "reads fail on b, c"),
        (replace(DEGRADED, cost=frozenset("a")), probe(), "rolled_back", ""),
    ],
)
def test_at_rest(promise, now, outcome, words):
    assert_finds(at_rest(promise, now, outcome), words)


@pytest.mark.parametrize(
    ("promise", "probes", "words"),
    [
        (HEALTHY, [probe("ab", "c"), probe("", "a")], ""),
        (HEALTHY, [probe("", "ab")], "the stop of a, b cost the quorum"),
        (DEGRADED, [probe("", "bc")], "the stop of b cost the quorum"),
        (DEGRADED, [probe("a", "bc")], ""),  # the voter of c runs in a learner Pod
        (WITHOUT_A, [probe("", "b")], "the stop of b cost the quorum"),
        (WITHOUT_A, [probe("", "a")], ""),
        (WITH_PAUSE, [probe("", "abc")] * 100, ""),
        (DOWN, [probe("", "abc")] * 100, ""),
        (OUTDATED, [probe("ab")], ""),
        (OUTDATED, [probe("ab", "c")], "whose trouble was gone"),
        (HEALTHY, [*[probe()] * LONGEST_ELECTION, probe("abc"), probe()], ""),
        (HEALTHY, [probe("abc", writes=False)] * (LONGEST_ELECTION + 1), "longer than an election"),
        (FULL, [probe("abc", writes=False)] * 100, ""),
        (FULL, [probe()] * 100, "longer than an election"),
        (OUTDATED, [probe()] * 100, "longer than an election"),
    ],
)
def test_meanwhile(promise, probes, words):
    assert_finds(meanwhile([(promise, seen) for seen in probes]), words)


def evidence(read, **harm):
    keys = {member: [*stored] for member, stored in read.items()}
    return Evidence(
        acknowledged=["1", "2"], read=keys, sightings=[], members=[], on_disk=[], clients=ClientHarm(**harm)
    )


@pytest.mark.parametrize(
    ("promise", "seen", "reading", "words"),
    [
        (HEALTHY, evidence({"a": "12", "b": "12", "c": "1"}), "ab", ""),
        (WITH_PAUSE, evidence({"a": "12", "b": "1"}), "ab", "b lacks 1"),
        (HEALTHY, evidence({"a": "12"}), "ab", "b could not be read"),
        (UNDO, evidence({"a": "1"}), "a", ""),
        (UNDO, evidence({"a": "2"}), "a", "a lacks 1"),
        (DOWN, evidence({"a": "12", "b": "1"}), "", ""),
        (DOWN, evidence({"a": "1"}), "", "no member that answers"),
        (HEALTHY, evidence({}, lost_leases=["b"]), "", "a lease has expired"),
        (WITH_PAUSE, evidence({}, lost_leases=["b"]), "", ""),
        (WITHOUT_A, evidence({}, lost_leases=["b"]), "", ""),
        (WITH_PAUSE, evidence({}, missed_events=1), "", "missed 1 events"),
    ],
)
def test_losses(promise, seen, reading, words):
    assert_finds(losses(promise, seen, frozenset(reading), early_writes=["1"]), words)


@pytest.mark.parametrize(
    ("outcome", "current", "reason", "remedy", "words"),
    [
        ("replaced", None, "another problem: a hangs", ["replace a"], ""),
        ("replaced", None, "a hangs", ["replace a"], "does not name a apart"),
        ("replaced", None, "another problem: a hangs", [], "has no next step"),
        (None, "hand_over_member", "", [], ""),
        (None, "wait_for_voter", "", [], "the new member votes, but"),
    ],
)
def test_run_whose_survivor_has_gone_down_after_the_vote(outcome, current, reason, remedy, words):
    progress = Mock(outcome=outcome, current=current, reason=reason, situation=Mock(remedy=remedy))
    assert_finds(after_vote(progress, "a"), words)

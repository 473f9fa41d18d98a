"""Every step and every run does what its approved transcript says, in that order."""

import pytest

from tests.support.scripted.declared import DECLARED, REPORTING
from tests.unit.wiring.cases import RUNS, STEPS
from tests.unit.wiring.transcript import approved, approved_cases

CASES = [*STEPS, *RUNS]
TESTED_ELSEWHERE = {
    "preflight",
    "drill",
    "diagnose",
    "discover_etcd",
    "survey_etcd",
    "examine_reset",
    "request_cancellation",
    *REPORTING,
}
"""These change nothing in the cluster."""


@pytest.mark.parametrize("case", CASES, ids=str)
def test_transcript_is_as_approved(case):
    assert case.transcript() == approved(case), "if that is intended, run: python -m tests.unit.wiring"


def test_every_approved_transcript_has_one_case():
    assert sorted(map(str, CASES)) == sorted(approved_cases())


def test_every_step_has_a_case():
    assert DECLARED.keys() - {case.step for case in STEPS} == TESTED_ELSEWHERE

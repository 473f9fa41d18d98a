"""A run says that it has changed nothing only after an observation. The real workflows run with scripted steps."""

import pytest

from replace_etcd.models import changed
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery import Procedure
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import LeftInPlace, PreflightResult
from tests.support.scripted.script import PLAN
from tests.unit.wiring.in_memory_temporal import Fails, Run, meanwhile, person, results
from tests.unit.wiring.runs import Case
from tests.unit.wiring.situations.cluster import FIRST, HEALTHY
from tests.unit.wiring.situations.recovery_runs import continues, recovery
from tests.unit.wiring.situations.replacement_runs import replacement
from tests.unit.wiring.world import target


def result_of(*given):
    return Run().run(Case("", "", given)).result


def test_failed_preflight_leaves_its_trial_pods_in_doubt():
    result = result_of(replacement, meanwhile(preflight=Fails()))
    assert (result.outcome, "nothing was changed" in result.reason) == (Outcome.REFUSED, False)
    assert result.left == ["the preflight has not finished, so its trial Pods may still exist"]


@pytest.mark.parametrize(
    ("etcd", "is_claimed"),
    [
        (HEALTHY, True),
        (None, False),
        (changed(HEALTHY, missing=[FIRST]), False),
        (changed(HEALTHY, unasked=[FIRST]), False),
    ],
)
def test_recovery_claims_no_change_only_if_the_members_serve_as_before(etcd, is_claimed):
    observed = results(delete_recovery_record=LeftInPlace(etcd=etcd))
    result = result_of(recovery(Procedure.RESTORE), target(served=[FIRST]), observed, person("nothing"))
    assert result.outcome is Outcome.DECLINED
    assert ("changed" in result.reason) is is_claimed


@pytest.mark.parametrize(
    ("phase", "statement"),
    [
        (Phase.STOPPING, "the unfinished run was rolled back, and nothing else was changed"),
        (Phase.SWITCHING, "this run changed nothing, and the next recovery continues the switch"),
    ],
)
def test_declined_recovery_says_what_has_become_of_an_unfinished_run(phase, statement):
    observed = results(delete_recovery_record=LeftInPlace(etcd=HEALTHY))
    result = result_of(recovery(Procedure.RESTORE), continues(phase), observed, person("nothing"))
    assert (result.outcome, result.reason.rpartition("; ")[2]) == (Outcome.DECLINED, statement)


def test_refusal_names_what_the_preflight_has_found_left():
    refused = changed(PLAN, target=None, checks=[Check.refuse("quorum", "1 of 3", "recover")])
    clean = result_of(replacement, results(preflight=PreflightResult(plan=refused)))
    assert clean.reason.endswith("; nothing was changed")
    result = result_of(replacement, results(preflight=PreflightResult.of("a trial Pod", plan=refused)))
    assert result.reason.endswith("; this run has only planned, but: a trial Pod")
    assert result.left == ["a trial Pod"]


def test_record_that_a_run_has_taken_over_is_not_left():
    result = result_of(replacement, results(preflight=PreflightResult.of("a record", plan=PLAN)))
    assert (result.outcome, result.left) == (Outcome.REPLACED, [])

"""How a run ends whose rollback keeps the failed pod stopped. The real workflow runs with scripted steps."""

import pytest

from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import LeftInPlace
from tests.unit.wiring.in_memory_temporal import Fails, Run, meanwhile, results
from tests.unit.wiring.runs import Case
from tests.unit.wiring.situations.replacement_runs import in_place, replacement

HAS_LEFT = "the hook has removed the member"
KEPT = LeftInPlace.of(HAS_LEFT, is_incomplete=True)


@pytest.mark.parametrize("procedure", [[], [in_place]], ids=["runbook", "in place"])
@pytest.mark.parametrize("event", [Fails(), "abort", "cancel"])
def test_run_ends_as_incomplete_and_leaves_its_record_for_the_next_start(procedure, event):
    keeping = results(**{"release_failed_pod" if procedure else "uncordon_node": KEPT})
    run = Run().run(Case("", "", (replacement, *procedure, meanwhile(take_snapshot=event), keeping)))
    assert (run.result.outcome, run.result.left) == (Outcome.LEFT_INCOMPLETE, [HAS_LEFT])
    assert (run.steps[-1], "delete_replacement_record" in run.steps) == ("close_replacement_record", False)
    assert "before the removal" not in run.result.reason
    assert "everything is restored" not in run.result.reason

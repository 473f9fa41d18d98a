"""The last Event of a run has the outcome of the result. The real workflows and the real last steps run in memory."""

import pytest

from replace_etcd.models import changed
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import Procedure
from replace_etcd.models.recovery_steps import QuorumReached
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import DataCompared, LeftInPlace
from tests.unit.wiring import world
from tests.unit.wiring.cases import STEPS
from tests.unit.wiring.in_memory_temporal import Fails, Run, meanwhile, person, request, results
from tests.unit.wiring.runs import Case
from tests.unit.wiring.situations.cluster import HEALTHY
from tests.unit.wiring.situations.recovery import DIAGNOSIS, HELD_BACK
from tests.unit.wiring.situations.recovery_runs import recovery
from tests.unit.wiring.situations.replacement_runs import in_place, replacement

DIFFER = (world.target(database_bytes=2**31), results(compare_members=DataCompared(difference="key a")))
UNCURED = QuorumReached(
    diagnosis=changed(DIAGNOSIS, cure=Cure.NONE_NEEDED), members=[], uncured=Failure(cause="still full")
)


@pytest.mark.parametrize(
    ("given", "outcome"),
    [
        ((replacement,), Outcome.REPLACED),
        ((replacement, *DIFFER), Outcome.LEFT_INCOMPLETE),
        ((replacement, in_place, *DIFFER), Outcome.LEFT_INCOMPLETE),
        ((replacement, meanwhile(take_snapshot=Fails())), Outcome.ROLLED_BACK),
        ((replacement, meanwhile(take_snapshot="abort")), Outcome.CANCELLED),
        ((recovery(Procedure.RESTORE), request(dry_run=True)), Outcome.PLANNED),
        ((recovery(Procedure.RESTORE), person("nothing")), Outcome.DECLINED),
        ((recovery(Procedure.RESTORE), meanwhile(examine_data=Fails())), Outcome.REFUSED),
        ((recovery(Procedure.RESTORE), meanwhile(stop_clients="abort")), Outcome.CANCELLED),
        (
            (recovery(Procedure.START_PODS, held_back=HELD_BACK), results(start_held_back_pods=UNCURED)),
            Outcome.LEFT_INCOMPLETE,
        ),
    ],
)
def test_last_event_has_the_outcome_of_the_result(given, outcome):
    inputs = []

    def delete(_run, input):
        inputs.append(input)
        return LeftInPlace()

    last_steps = results(delete_replacement_record=delete, delete_recovery_record=delete)
    run = Run().run(Case("", "", (*given, last_steps)))
    assert run.result.outcome is outcome

    (input,) = inputs
    step = next(name for name in reversed(run.steps) if name.endswith("_record"))
    sent = []
    done = world.World().run(
        next(case for case in STEPS if str(case) == f"{step}: as usual"),
        world.fence(phase=input.fence.phase),
        world.inputs(**input.model_dump(exclude={"target", "fence"})),
        world.answers(observe_outcome=HEALTHY),
        world.answers(send_event=lambda _world, _tools, _record, ended=None: sent.append(ended)),
    )
    assert (done.error, sent[-1]) == (None, outcome)

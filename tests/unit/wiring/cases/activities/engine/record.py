"""The cases of the steps in `activities/engine/record.py`."""

from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from tests.unit.wiring.situations.replacement import by_hand, during, of_earlier_run, resumed, was_reset
from tests.unit.wiring.world import answers, cases, fence, inputs, no_record, record

CASES = [
    *cases(
        "claim_replacement_record",
        during(Phase.PROTECTING),
        no_record,
        also={
            "a retry": [record()],
            "it resumes a run": [resumed, of_earlier_run, answers({"ownership.wait_for_lease_end": None})],
        },
        refused={"another run has it": [of_earlier_run], "a person has it": [by_hand]},
    ),
    *cases(
        "close_replacement_record",
        during(Phase.HELD),
        inputs(outcome=Outcome.LEFT_INCOMPLETE, reason="abandoned"),
    ),
    *cases(
        "delete_replacement_record",
        during(Phase.VERIFYING),
        also={
            "in a rollback": [fence(phase=Phase.ROLLING_BACK)],
            "it is gone": [no_record],
            "an event has the outcome": [answers(send_event=None)],
            "an event has the outcome of a rollback": [
                fence(phase=Phase.ROLLING_BACK),
                answers(send_event=None),
            ],
        },
        refused={
            "a reset has forgotten changes": [
                was_reset,
                fence(phase=Phase.ROLLING_BACK, restores_all_changes=False),
            ]
        },
    ),
]

"""The cases of the steps of a recovery in `activities/engine/record.py` and `activities/engine/janitor.py`."""

from replace_etcd.kubernetes.cluster import DEPLOYMENT
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from replace_etcd.temporal.runs import Chain
from tests.unit.wiring.situations.cluster import ALL_DOWN, FIRST, HEALTHY, LAST
from tests.unit.wiring.situations.recovery import TARGET, during, undo
from tests.unit.wiring.world import answers, cases, fence, inputs, no_record, put, record, run_is

CASES = [
    *cases(
        "claim_recovery_record",
        during(Phase.EXAMINING),
        no_record,
        also={
            "it continues a run": [
                fence(previous_run_ids=["earlier"]),
                record(first_run_id="earlier", furthest=Phase.STARTING, learners={FIRST: "d4"}),
            ],
            "it undoes a run": [
                fence(previous_run_ids=["earlier"]),
                undo,
                record(first_run_id="earlier", furthest=Phase.STARTING, recovery=TARGET),
            ],
        },
    ),
    *cases(
        "note_recovery_reason",
        during(Phase.HELD),
        inputs(reason="it went wrong"),
        also={"the run gives up": [inputs(outcome=Outcome.LEFT_INCOMPLETE)]},
    ),
    *cases(
        "delete_recovery_record",
        during(Phase.RESTORING),
        answers(
            observe_outcome=lambda _world, _etcd, _target, missing_in, _seconds: HEALTHY.model_copy(
                update={"missing": missing_in(ALL_DOWN)}
            )
        ),
        also={
            "after an undo": [undo],
            "in a rollback": [fence(phase=Phase.ROLLING_BACK)],
            "a stopped client is not back": [
                fence(phase=Phase.ROLLING_BACK),
                record(furthest=Phase.STOPPING),
                put(DEPLOYMENT, "api", status={"observedGeneration": 1, "readyReplicas": 1}),
            ],
            "a member has left": [
                fence(phase=Phase.ROLLING_BACK),
                answers(observe_outcome=HEALTHY.model_copy(update={"departed": [LAST]})),
            ],
            "it is gone": [no_record],
        },
    ),
    *cases(
        "take_over_recovery",
        during(Phase.STOPPING),
        record(first_run_id="earlier", workflow_id="other"),
        run_is(Chain.CLOSED, "earlier"),
        inputs(from_first_run="earlier"),
        also={"after the switch": [record(furthest=Phase.STARTING)]},
    ),
]

"""The cases of the steps in `activities/engine/audit_log.py`."""

from activities.engine.audit_log import VERIFIED
from replace_etcd.models.audit import EventKind
from replace_etcd.models.phase import Phase
from tests.unit.wiring.memory_cluster import NOW
from tests.unit.wiring.situations.cluster import REPLICA
from tests.unit.wiring.situations.replacement import during
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import answers, cases, inputs, tools

CASES = cases(
    "check_approval",
    during(Phase.WAITING_FOR_APPROVAL),
    inputs(
        run_id="run",
        workflow_id="workflow",
        key="0003",
        kind=EventKind.APPROVED,
        at=NOW,
        replica=REPLICA,
        data={VERIFIED: True},
    ),
    tools(audit=Named("the audit")),
    answers(with_provenance=Named("", data={VERIFIED: True})),
    also={
        "only the answer itself claims a verification": [answers(with_provenance=Named("", data={}))],
        "there is no audit": [tools(audit=None)],
    },
)

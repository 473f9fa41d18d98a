"""The cases of the steps in `activities/replacement/whole_etcd.py`."""

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.models.phase import Phase
from tests.unit.wiring.situations.cluster import LAST, REPLICA, held, new_pod
from tests.unit.wiring.situations.replacement import during, in_place
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, answers, cases, gone

CASES = [
    *cases(
        "let_go_of_deleted_etcd",
        during(Phase.ROLLING_BACK),
        answers(find_deleted=[Named("etcd", stopped=[REPLICA], why="it is deleted")], let_go=None),
    ),
    *cases(
        "look_after_etcd",
        during(Phase.DRAINING),
        in_place,
        gone(POD, LAST),
        answers(why_deleted=InTurn("", "it is deleted")),
        also={
            "a person has taken over": [answers(readable_record=Named("", target=None, taken_by_hand="ann"))],
            "no pod is lost": [new_pod(2), held()],
        },
    ),
]

"""The cases of the steps in `activities/recovery/held_back.py`."""

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.held_back_pods import Creation
from replace_etcd.models.errors import NoProgress
from replace_etcd.models.failure import Failure
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Procedure
from tests.unit.wiring.situations.cluster import (
    FIRST,
    LAST,
    REPLICA,
    ready,
    stateful_set,
    widened,
    with_service,
)
from tests.unit.wiring.situations.recovery import HELD_BACK, during, part
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, answers, cases, gone, no_controllers


def refused_pods(*pods):
    def give_up():
        raise NoProgress("no quota")

    return answers(
        {"held_back.has_quorum": InTurn(False, True)},
        Refusals=Named("", lasting=pods, observe=ready(None), raise_if_lasting=give_up),
    )


CASES = [
    *cases("restore_service_of_members", during(Phase.ROLLING_BACK), widened),
    *cases(
        "start_held_back_pods",
        during(Phase.PREPARING, Procedure.START_PODS, held_back=HELD_BACK),
        with_service,
        gone(POD, LAST),
        no_controllers,
        answers({"held_back.has_quorum": True, "held_back.is_settled": True}),
        also={
            "after a scale-down": [part("held_back", replicas=3), stateful_set(replicas=1)],
            "beside a doubtful voter": [
                part("held_back", doubtful_voters=[FIRST]),
                answers({"held_back.is_election_open": InTurn(True, False), "held_back.starting_pods": []}),
            ],
            "the newest member does not start": [
                part("held_back", doubtful_voters=[FIRST]),
                answers({"held_back.is_election_open": True, "held_back.starting_pods": [REPLICA]}),
            ],
            "a member is Ready late": [answers({"held_back.is_settled": InTurn(False, True)})],
            "no quorum comes": [
                answers({"held_back.has_quorum": False}, action_instead=None, QUORUM_SECONDS=0)
            ],
            "a pod is refused": [
                answers(create_held_back_pods=Creation(failures=[Failure(cause="no quota")]))
            ],
            "one pod stays refused": [refused_pods(LAST)],
            "too many pods stay refused": [refused_pods(REPLICA, LAST)],
        },
    ),
]

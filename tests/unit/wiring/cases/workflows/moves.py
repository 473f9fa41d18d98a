"""The cases of a replacement that leaves its volume or its dead node."""

from replace_etcd.models.phase import Phase
from tests.unit.wiring.in_memory_temporal import Fails, meanwhile, person, results
from tests.unit.wiring.runs import cases
from tests.unit.wiring.situations.replacement_runs import (
    dead,
    in_place,
    moves,
    plan_with,
    preflight,
    replacement,
    resumes,
)
from tests.unit.wiring.world import InTurn, target

CASES = [
    *cases(
        "new_volume",
        replacement,
        moves,
        also={
            "in place": [in_place],
            "on request": [target(moves_on_request=True)],
            "from a dead node": [dead, person("off")],
            "the member is removed already": [resumes(Phase.CLEANING)],
            "without a trial": [target(trial_claim="")],
            "its dead node is asked about again": [
                dead,
                person("off", "retry", "off"),
                meanwhile(release_volume_claim=Fails()),
                results(preflight=InTurn(preflight, preflight, preflight, plan_with(node_lease="now"))),
            ],
            "from a dead node to which its volume is bound": [
                dead,
                target(volume_can_move=False),
                person("off"),
            ],
        },
    ),
    *cases(
        "dead_node",
        replacement,
        in_place,
        dead,
        person("off, and taint"),
        also={
            "without the taint": [lambda run: run.person.insert(0, "off")],
            "the node returns": [
                lambda run: run.person.insert(0, "retry"),
                results(preflight=InTurn(preflight, plan_with(node_ready=True))),
            ],
            "its volume cannot move": [target(volume_can_move=False)],
            "it is abandoned after the removal": [
                lambda run: run.person.insert(0, "abandon"),
                resumes(Phase.CLEANING),
            ],
        },
        sweeps=["fails"],
    ),
]

"""The cases of the recoveries that add members, start pods or update peer URLs."""

from replace_etcd.models import changed
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Procedure, Renaming
from replace_etcd.models.recovery_steps import QuorumReached, SourceConfirmed
from replace_etcd.models.steps import LeftInPlace
from tests.unit.wiring.in_memory_temporal import Fails, meanwhile, person, results
from tests.unit.wiring.runs import cases
from tests.unit.wiring.situations.cluster import FIRST, LAST, REPLICA
from tests.unit.wiring.situations.recovery import ADDITION, HELD_BACK
from tests.unit.wiring.situations.recovery_runs import DAMAGED, continues, recovery, updated
from tests.unit.wiring.world import InTurn

CASES = [
    *cases(
        "add_members",
        recovery(Procedure.ADD_MEMBERS, addition=changed(ADDITION, departed=[REPLICA, LAST], joined=[LAST])),
        also={
            "a volume has newer data": [
                results(examine_departed_data=updated(procedure=Procedure.RESTORE, addition=None))
            ],
            "a voter has to stay in our Pod": [
                meanwhile(hand_over_added_member=Fails()),
                results(release_departed_pods=LeftInPlace.of("it stays", is_incomplete=True)),
            ],
            "the approval outlasts a reset": [meanwhile(add_learner="reset")],
            "the plan differs after a reset": [
                meanwhile(add_learner="reset"),
                results(
                    examine_departed_data=InTurn(
                        updated(), updated(addition=changed(ADDITION, departed=[FIRST]))
                    )
                ),
            ],
            "the plan lacks a member after a reset": [
                meanwhile(add_learner="reset"),
                results(
                    examine_departed_data=InTurn(
                        updated(), updated(addition=changed(ADDITION, departed=[LAST], joined=[LAST]))
                    )
                ),
            ],
            "an unapproved run is rolled back first": [continues(Phase.EXAMINING)],
            "the answer is still open at a reset": [person("reset", "approve")],
        },
    ),
    *cases(
        "start_pods",
        recovery(Procedure.START_PODS, held_back=HELD_BACK),
        also={
            "the data has changed": [results(confirm_source=SourceConfirmed(fingerprints={LAST: "longer"}))],
            "a member stays down": [
                results(start_held_back_pods=QuorumReached(diagnosis=DAMAGED, members=[]))
            ],
        },
    ),
    *cases(
        "peer_urls",
        recovery(Procedure.UPDATE_PEER_URLS, renaming=Renaming(changes=[], quorum_of="c")),
        also={"the update fails": [meanwhile(update_peer_urls=Fails())]},
    ),
]

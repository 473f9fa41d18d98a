"""The cases of the repairs that edit the template or free space."""

from replace_etcd.models.failure import Failure
from replace_etcd.models.healer import Healer
from replace_etcd.models.recovery import Procedure
from replace_etcd.models.recovery_steps import QuorumReached, Restarted, TemplateChanged
from replace_etcd.models.repair import Repair, Space
from tests.unit.wiring.in_memory_temporal import Fails, meanwhile, person, results
from tests.unit.wiring.runs import cases
from tests.unit.wiring.situations.cluster import FIRST, LAST, REPLICA
from tests.unit.wiring.situations.recovery import IMAGE, OPTION, PROBE, REFUSED, part
from tests.unit.wiring.situations.recovery_runs import DAMAGED, defragmented, recovery, updated
from tests.unit.wiring.world import InTurn, target

CASES = [
    *cases(
        "repair",
        recovery(
            Procedure.CHANGE_TEMPLATE,
            repair=Repair(
                sentence="mend",
                edits=[IMAGE],
                suspended=[PROBE],
                suspended_earlier=[OPTION],
                failed=[REPLICA],
                restarted=[LAST],
            ),
        ),
        also={
            "all restart together": [part("repair", together=True)],
            "root has to ask, and the volumes are searched": [
                part("repair", needs_root=True, needs_search=True, has_no_data=True)
            ],
            "only suspensions are left": [
                target(repair=Repair(sentence="finish", suspended_earlier=[PROBE]))
            ],
            "only the strategy is left": [target(repair=Repair(sentence="finish"))],
            "the suspensions stay": [
                results(change_template=InTurn(TemplateChanged(revision="r"), TemplateChanged()))
            ],
            "the change is reverted, and made again": [
                target(healers=[Healer(name="Argo CD")]),
                meanwhile(restart_member=Fails("ChangeReverted")),
                person("approve", "retry"),
            ],
            "a healer is not paused, and the run is abandoned": [
                meanwhile(change_template=Fails("NotPaused"))
            ],
            "a healer is not paused, and the run is aborted": [
                meanwhile(change_template=Fails("NotPaused")),
                person("approve", "abort"),
            ],
            "a pause is stated": [meanwhile(change_template=Fails("NotPaused")), person("approve", "retry")],
            "a hook removes a member": [
                results(restart_member=InTurn(Restarted(departed=[FIRST]), Restarted()))
            ],
            "that member cannot be added": [
                results(restart_member=Restarted(departed=[FIRST]), examine_departed_data=updated([REFUSED]))
            ],
            "its addition fails": [
                results(restart_member=Restarted(departed=[FIRST]), start_learner=Fails())
            ],
            "the cause is not cured": [
                results(
                    verify_repair=QuorumReached(
                        diagnosis=DAMAGED, members=[], uncured=Failure(cause="it still fails")
                    )
                )
            ],
        },
    ),
    *cases(
        "free_space",
        recovery(
            Procedure.FREE_SPACE,
            repair=Repair(
                sentence="free",
                down=[REPLICA],
                space=Space(
                    quota=8 * 2**20, higher_quota=2**24, edits=[OPTION], suspended=[PROBE], together=True
                ),
            ),
        ),
        also={
            "live data fills the quota": [results(defragment_member=defragmented(8))],
            "a defragmentation is dangerous": [
                results(defragment_member=defragmented(8, why_not="no memory", is_dangerous=True))
            ],
            "a volume has no room": [results(defragment_member=defragmented(8, why_not="no room"))],
            "the quota cannot be raised": [
                part("repair", space=Space(quota=9 * 2**20, why_not_raised="it is the largest")),
                results(defragment_member=defragmented(8.5)),
            ],
            "the template has the higher quota": [
                part("repair", failed=[LAST], space=Space(quota=8 * 2**20, higher_quota=2**24)),
                results(defragment_member=defragmented(8), restart_member=Restarted(served=[FIRST])),
            ],
            "a defragmentation fails": [meanwhile(defragment_member=Fails())],
            "a healer is not paused for the higher quota": [
                results(defragment_member=defragmented(8)),
                meanwhile(change_template=Fails("NotPaused")),
            ],
        },
    ),
]

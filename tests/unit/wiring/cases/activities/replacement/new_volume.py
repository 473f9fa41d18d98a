"""The cases of the steps in `activities/replacement/new_volume.py`."""

from replace_etcd.kubernetes.cluster import VOLUME
from replace_etcd.kubernetes.objects import Claim, Node, Pod
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check
from replace_etcd.models.steps import UtilityPodReady
from tests.unit.wiring.situations.cluster import DONE, FAILED, status
from tests.unit.wiring.situations.replacement import FORBIDDEN, NODE_2, READY, during, in_place
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, answers, cases, gone, put, target

CASES = [
    *cases(
        "try_new_volume",
        during(Phase.DRAINING),
        in_place,
        target(volume_to_leave="pv-1", trial_claim="next"),
        put(VOLUME, "pv-next", spec={"claimRef": {"uid": "uid-next"}}),
        answers(
            {
                "NextVolume.claim": Claim(
                    {"metadata": {"name": "next", "uid": "uid-next"}, "spec": {"volumeName": "pv-next"}}
                ),
                "NextVolume.pod": None,
                "NextVolume.create": lambda _world, _trial, _kind, manifest: manifest,
                "lifecycle.until": Pod({"metadata": {"name": "trial"}, "spec": {"nodeName": "node-4"}}),
                "Rehearsal.wrapper": Named("wrapper"),
                "Rehearsal.beside_member": None,
            },
            has_started=True,
            places_for=[Node({"metadata": {"name": "node-4"}}), Node({"metadata": {"name": "node-5"}})],
            try_volume=READY.model_copy(update={"member_inode": ""}),
            try_images=[],
        ),
        also={
            "the runbook's cordon would not suffice": [target(in_place=False)],
            "the volume has data": [answers(try_volume=READY)],
            "the volume is not usable": [
                answers(
                    try_volume=UtilityPodReady(uid="", checks=[Check.refuse("room", "full", "expand it")])
                )
            ],
            "the template does not start": [answers(try_images=["no image"])],
            "an earlier trial has lost its volume": [gone(VOLUME, "pv-next")],
            "only the old node can take it": [
                answers(
                    places_for=[Node({"metadata": {"name": NODE_2}})],
                    volume_trial_pod=Pod({"metadata": {"name": "trial"}}),
                )
            ],
            "no other node has room": [
                answers(
                    has_started=InTurn(False, True), volume_trial_pod=Pod({"metadata": {"name": "trial"}})
                )
            ],
            "the Pod of an earlier trial has ended": [
                answers(
                    {
                        "NextVolume.pod": InTurn(
                            Pod({"metadata": {"name": "trial"}, "status": {"phase": "Failed"}}), None
                        )
                    }
                )
            ],
            "the runbook's member is removed": [target(in_place=False, is_removed=True)],
            "the runbook's cordon suffices": [
                target(in_place=False),
                answers(places_for=[Node({"metadata": {"name": "node-4"}})]),
            ],
            "a quota has no room": [
                answers(
                    {
                        "NextVolume.create": InTurn(
                            Named("the claim"), FORBIDDEN, Pod({"metadata": {"name": "trial"}})
                        )
                    },
                    volume_trial_pod=Pod({"metadata": {"name": "trial"}}),
                )
            ],
        },
        refused={"no node has room": [answers(places_for=[])]},
    ),
    *cases("discard_new_volume", during(Phase.ROLLING_BACK), target(trial_claim="next")),
    *cases(
        "move_leadership",
        during(Phase.SNAPSHOTTING),
        answers({"Survivors.status_by_any": status("a0", leader_id="b1"), "Survivors.run": DONE}),
        also={
            "another member leads": [answers({"Survivors.status_by_any": status("a0")})],
            "etcd refuses": [answers({"Survivors.run": FAILED})],
        },
    ),
]

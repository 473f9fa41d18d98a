"""The cases of the steps in `activities/new_volume.py`."""

from replace_etcd.kubernetes.cluster import VOLUME
from replace_etcd.kubernetes.objects import Claim, Node, Pod
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check
from replace_etcd.models.steps import UtilityPodReady
from tests.unit.wiring.situations.cluster import DONE, FAILED, status
from tests.unit.wiring.situations.replacement import READY, during, in_place
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import answers, cases, gone, put, target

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

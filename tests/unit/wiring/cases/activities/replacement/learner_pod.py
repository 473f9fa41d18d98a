"""The cases of the steps in `activities/replacement/learner_pod.py`."""

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.objects import NotFound
from replace_etcd.kubernetes.pods.rehearsal_pod import rehearsal_pod_name
from replace_etcd.kubernetes.pods.wrapper import Wrapper
from replace_etcd.models.errors import NotYet
from replace_etcd.models.failure import Failure
from replace_etcd.models.phase import Phase
from tests.unit.wiring.situations.cluster import ETCD, LAST, REPLICA, held, new_pod
from tests.unit.wiring.situations.replacement import (
    GATED,
    LEARNER_POD,
    OTHER,
    UTILITY,
    during,
    in_place,
    our_pod,
    rejoined,
    removed,
    resumed,
    utility,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import answers, attempt, cases, gone, settings, target

WRAPPER = Wrapper(Named("programs"), REPLICA, [], "b1")

CASES = [
    *cases(
        "delete_learner_pod",
        during(Phase.ROLLING_BACK),
        in_place,
        our_pod(LEARNER_POD, "uid-learner"),
        also={"during a rehearsal": [our_pod(rehearsal_pod_name(REPLICA), "uid-rehearsal")]},
    ),
    *cases(
        "create_learner_pod",
        during(Phase.DRAINING),
        in_place,
        held(),
        settings(snapshot_dir="/snapshots"),
        answers(
            {
                "Rehearsal.wrapper": None,
                "Rehearsal.in_place_of": None,
                "ContainerTrials.credentials": None,
                "gated_pod.GatedPod": Named("", manifests=lambda: [GATED]),
                "lifecycle.until": GATED,
                "gated_pod.containers_past_the_gate": [],
                "gated_pod.end_of_utility_container": None,
                "gated_pod.failed_containers": [],
                "gated_pod.is_unused": True,
                "SnapshotInPod.begin_early": None,
            },
            missing_tools=[],
            differences_from_own_pod=[],
            must_reach_survivors=None,
        ),
        also={
            "with a start script and another member": [
                target(other_members=[OTHER]),
                held(LAST),
                answers(
                    {"Rehearsal.wrapper": WRAPPER}, with_own_volume=lambda _world, _tools, planned: planned
                ),
            ],
            "a retry": [attempt(2), our_pod(LEARNER_POD, "uid-learner")],
            "the template has changed": [our_pod(LEARNER_POD, "uid-learner"), answers(is_outdated=True)],
            "the Pod was used": [
                target(is_removed=True),
                removed,
                our_pod(LEARNER_POD, "uid-learner"),
                answers(
                    {
                        "gated_pod.is_unused": False,
                        "Learner.delete": lambda world, _: gone(POD, LEARNER_POD)(world),
                    }
                ),
            ],
            "the runbook has left a Pod": [utility, target(stray_utility_uid="uid-utility")],
            "the image lacks a tool": [answers(missing_tools=["find"])],
            "the Pod differs": [answers(differences_from_own_pod=["another sidecar"])],
            "the gate does not stop etcd": [answers({"gated_pod.containers_past_the_gate": [ETCD]})],
            "a container fails": [answers({"gated_pod.failed_containers": ["init"]})],
            "the Pod is not scheduled": [answers({"lifecycle.until": NotYet("no room")})],
            "the Pod has ended": [
                answers({"lifecycle.until": GATED.with_fields({"status": {"phase": "Failed"}})})
            ],
            "the utility container has ended": [
                answers(
                    {
                        "gated_pod.end_of_utility_container": Named("its end"),
                        "lifecycle.reason_of_end": Failure(cause="no shell"),
                    }
                )
            ],
            "an earlier run has left the Pod": [
                resumed,
                our_pod(LEARNER_POD, "uid-learner", "earlier"),
                answers({"Learner.delete": lambda world, _: gone(POD, LEARNER_POD)(world)}),
            ],
            "another Pod has the name of the runbook's": [
                our_pod(UTILITY, "uid-other", "other"),
                target(stray_utility_uid="uid-utility"),
            ],
            "there is no directory for a snapshot": [settings(snapshot_dir=None)],
        },
        refused={
            "the failed pod was released": [new_pod()],
            "it was released after the removal": [new_pod(), target(is_removed=True)],
            "the other pod was released": [
                target(other_members=[OTHER]),
                answers(
                    {"Rehearsal.wrapper": WRAPPER}, with_own_volume=lambda _world, _tools, planned: planned
                ),
            ],
            "the new member runs in the Pod": [
                target(is_removed=True),
                rejoined,
                our_pod(LEARNER_POD, "uid-learner"),
                answers({"gated_pod.is_unused": False}),
            ],
            "the failed pod is gone": [gone(POD, REPLICA)],
            "the other member's volume is not known": [
                target(other_members=[OTHER]),
                answers({"Rehearsal.wrapper": WRAPPER}, with_own_volume=NotFound("no volume")),
            ],
        },
    ),
]

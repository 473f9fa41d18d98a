"""The cases of the steps in `activities/replacement/in_place.py`."""

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.models.errors import NotYet
from replace_etcd.models.phase import Phase
from replace_etcd.models.remedy import Remedy
from tests.unit.wiring.situations.cluster import (
    FIRST,
    LAST,
    LEARNER,
    OLD,
    REPLICA,
    SURVIVORS,
    becomes_voter,
    held,
    new_pod,
    widened,
    with_service,
)
from tests.unit.wiring.situations.replacement import OTHER, during, in_place, new_member, rejoined, removed
from tests.unit.wiring.world import answers, cases, gone, inputs, members, target

CASES = [
    *cases(
        "hold_failed_pod",
        during(Phase.DRAINING),
        in_place,
        also={
            "with a Service, and another member": [with_service, target(other_members=[OTHER])],
            "the member is removed": [target(is_removed=True), removed, new_pod()],
            "an event says why": [answers(send_stop_event=None)],
        },
        refused={
            "it was created again": [new_pod()],
            "it has added a member": [target(is_removed=True), rejoined],
            "it is gone": [gone(POD, REPLICA)],
            "it is gone after the removal": [target(is_removed=True), removed, gone(POD, REPLICA)],
        },
    ),
    *cases(
        "remove_other_members",
        during(Phase.CLEANING),
        in_place,
        target(other_members=[OTHER]),
        held(LAST),
        removed,
        also={"it is removed already": [members(SURVIVORS[0])]},
        refused={"its pod was released": [new_pod(2)]},
    ),
    *cases(
        "run_learner",
        during(Phase.REJOINING),
        in_place,
        new_member,
        target(has_start_scripts=True),
        answers(becomes_voter=becomes_voter),
    ),
    *cases(
        "hand_over_member",
        during(Phase.REJOINING),
        in_place,
        rejoined,
        also={
            "only if begun, and it is": [inputs(only_if_begun=True), answers({"Learner.runs": False})],
            "only if begun, and our Pod runs": [inputs(only_if_begun=True), answers({"Learner.runs": True})],
            "only if begun, and it is a learner": [
                inputs(only_if_begun=True),
                members(*SURVIVORS, LEARNER),
                answers({"Learner.runs": False}),
            ],
            "only if begun, and the old member is listed": [
                inputs(only_if_begun=True),
                members(*SURVIVORS, OLD),
                answers({"Learner.runs": False}),
            ],
            "the member has another name than its pod": [target(member_name="second")],
        },
    ),
    *cases("restore_service", during(Phase.REJOINING), in_place, widened),
    *cases(
        "release_failed_pod",
        during(Phase.ROLLING_BACK),
        in_place,
        widened,
        held(),
        held(LAST),
        target(other_members=[OTHER], revisions={FIRST: "abc"}),
        also={
            "its script deletes data without peers": [
                target(has_start_scripts=True),
                answers(may_be_on=True),
            ],
            "its script would delete its data now": [
                target(has_start_scripts=True),
                answers(
                    {"Survivors.must_be_healthy": NotYet("one is down")},
                    may_be_on=True,
                    remedy_to_turn_off=Remedy.of("turn it off"),
                ),
            ],
            "its script keeps the data": [target(has_start_scripts=True)],
            "the pod has no owner": [answers(without_owner=[REPLICA])],
        },
    ),
]

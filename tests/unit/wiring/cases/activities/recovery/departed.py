"""The cases of the steps in `activities/recovery/departed.py`."""

from dataclasses import replace

from replace_etcd.etcd.joining import NewMember
from replace_etcd.models.errors import NotYet, OutcomeUnknown, PreconditionFailed
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Procedure
from replace_etcd.models.steps import MemberAdded
from replace_etcd.recovery.members.verdicts import Voters
from tests.support.scripted.scripted_recovery import KEPT
from tests.unit.wiring.situations.cluster import (
    DENIED,
    DONE,
    FAILED,
    FIRST,
    LAST,
    LEARNER,
    NEW,
    REPLICA,
    SURVIVORS,
    UNSTARTED,
    becomes_voter,
    held,
    new_pod,
    ready,
    status,
    widened,
    with_service,
)
from tests.unit.wiring.situations.recovery import (
    ADDITION,
    CANDIDATES,
    FILES,
    HEALTH,
    NO_MOUNT,
    RECORD_GONE,
    during,
    member_is,
    part,
    recovery_pod,
    unchanged_with,
    verdict,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, answers, attempt, both, cases, inputs, record, target


def voters_are(*listed):
    return answers(
        ask_voters=lambda _world, _tools, target: Voters(
            target, FIRST, status("a0", revision=9, db_size=2**20), [*listed]
        )
    )


async def add_after_note(_world, _new, read, note, **_):
    found, listed = await read()
    if not found:
        await note()
    return MemberAdded(member_id="b2", members=[*listed, UNSTARTED.model_copy(update={"learner": True})])


adding = both(
    during(Phase.ADDING_MEMBERS, Procedure.ADD_MEMBERS, addition=ADDITION),
    inputs(pod=REPLICA, pods=[REPLICA], patience_seconds=600),
    voters_are(*SURVIVORS),
)
compared = answers(
    {
        "Reader": lambda *_: Named("reader", files={REPLICA: FILES}, read_member=ready(CANDIDATES[1])),
        "RunningMember.of": Named("the quorum"),
    },
    VolumeWitness=Named("the volume"),
    compare=Named("comparison"),
    with_comparison=CANDIDATES[1],
    has_claim=True,
)
other_history = answers(with_comparison=CANDIDATES[1].model_copy(update={"has_other_history": True}))

CASES = [
    *cases(
        "examine_departed_data",
        adding,
        compared,
        answers(
            {"Survivors.run": DONE},
            read_health=HEALTH,
            check_data=verdict("data")[0],
            check_equal_data=verdict("equal data"),
            examine_learners=unchanged_with("learners", 2),
        ),
        also={
            "a volume has other writes": [other_history],
            "a volume admits one pod": [member_is(REPLICA, is_exclusive=True)],
            "only root may administer etcd": [
                target(client_secret="root"),
                answers({"Survivors.run": InTurn(DENIED, DONE)}),
            ],
            "nobody may administer etcd": [answers({"Survivors.run": DENIED})],
        },
        refused={
            "a voter does not answer": [answers(read_health=replace(HEALTH, unanswered=["no answer"]))],
            "the users cannot be listed": [answers({"Survivors.run": FAILED})],
        },
    ),
    *cases(
        "stop_departed_pods",
        adding,
        with_service,
        also={
            "its member has become a voter": [record(learners={REPLICA: "b2"}), answers(remove_leftovers=[])]
        },
    ),
    *cases(
        "confirm_departed_data",
        adding,
        compared,
        also={
            "a log has changed": [answers({"MemberVolume.fingerprint": "longer"})],
            "its member votes": [voters_are(*SURVIVORS, NEW)],
            "the request trusts the voters": [part("addition", trusts_voters=True)],
        },
        refused={
            "a volume has other writes": [answers({"MemberVolume.fingerprint": "longer"}), other_history]
        },
    ),
    *cases(
        "add_learner",
        adding,
        held(),
        recovery_pod(REPLICA),
        record(learners={}),
        answers(
            {"NewMember.add": add_after_note, "MemberVolume.kept_in": [KEPT]},
            new_member=lambda *_: NewMember.__new__(NewMember),
        ),
        also={
            "the pod runs again": [new_pod(), answers(keep_stopped=lambda world, *_: held()(world))],
            "it has become a voter": [new_pod(), voters_are(*SURVIVORS, NEW), answers(remove_leftovers=[])],
            "somebody releases the pod": [new_pod()],
        },
        refused={
            "the addition gives no answer": [answers({"NewMember.add": OutcomeUnknown("no answer")})],
            "it still gives no answer": [attempt(9), answers({"NewMember.add": OutcomeUnknown("no answer")})],
            "somebody else has added it": [voters_are(*SURVIVORS, LEARNER)],
        },
    ),
    *cases(
        "start_learner",
        adding,
        part("addition", skips_scripts=True),
        voters_are(*SURVIVORS, LEARNER),
        refused={"it was removed": [voters_are(*SURVIVORS)]},
        also={
            "the member has another name than its pod": [member_is(REPLICA, name="second")],
        },
    ),
    *cases(
        "promote_learner",
        adding,
        part("addition", skips_scripts=True),
        answers(becomes_voter=becomes_voter, new_member=Named("", id="b2")),
        also={
            "the member has another name than its pod": [member_is(REPLICA, name="second")],
        },
    ),
    *cases(
        "hand_over_added_member",
        adding,
        also={
            "etcd cannot spare it": [answers({"hand_over": NotYet("one is down"), "Learner.runs": True})],
            "its pod is late": [answers({"hand_over": NotYet("no pod"), "Learner.runs": False})],
        },
    ),
    *cases(
        "verify_added_members",
        adding,
        answers({"VotersOfQuorum.reached": True}, read_health=HEALTH),
        also={
            "it does not vote": [answers({"VotersOfQuorum.reached": False})],
            "the data differs": [answers(read_health=replace(HEALTH, difference="hashes differ"))],
        },
        refused={"its pod is not Ready": [new_pod(node=None)]},
    ),
    *cases(
        "remove_learner",
        adding,
        record(learners={REPLICA: "b2"}),
        answers({"MemberVolume.has_begun_to_switch": True}, has_claim=True),
        also={
            "the data was not moved": [
                answers({"MemberVolume.has_begun_to_switch": False}),
                member_is(REPLICA, is_exclusive=True),
            ],
            "it has no claim": [answers(has_claim=False)],
            "it votes": [voters_are(*SURVIVORS, NEW), answers(remove_leftovers=[])],
            "it is the second of two voters": [
                part("addition", voters=[FIRST]),
                voters_are(SURVIVORS[0], NEW),
                answers({"Learner.find": Named("our Pod")}),
            ],
            "the second voter is in its own pod": [
                part("addition", voters=[FIRST]),
                voters_are(SURVIVORS[0], NEW),
                answers({"Learner.find": None}, remove_leftovers=[]),
            ],
            "the voters do not answer": [answers(ask_voters=NotYet("no answer"))],
            "the voters still do not answer": [attempt(9), answers(ask_voters=NotYet("no answer"))],
            "the record is deleted meanwhile": [attempt(9), answers(mount=RECORD_GONE)],
            "the volume cannot be mounted": [answers(mount=NO_MOUNT)],
            "the second volume cannot be mounted": [
                part("addition", voters=[FIRST], departed=[REPLICA, LAST]),
                voters_are(SURVIVORS[0]),
                answers({"MemberVolume.has_begun_to_switch": InTurn(True, NO_MOUNT)}),
            ],
            "somebody else has added a learner": [
                voters_are(*SURVIVORS, LEARNER),
                answers(remove_leftovers=[]),
            ],
        },
    ),
    *cases(
        "release_departed_pods",
        adding,
        widened,
        answers(undo_edits_of_addition=[], read_serving=Named("", listed=[*SURVIVORS, NEW])),
        also={
            "it has no member": [answers(read_serving=Named("", listed=SURVIVORS))],
            "etcd cannot spare it": [answers({"hand_over": NotYet("one is down"), "Learner.runs": True})],
            "the StatefulSet is deleted": [answers(undo_edits_of_addition=PreconditionFailed("it is gone"))],
        },
    ),
]

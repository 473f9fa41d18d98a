"""The cases of the steps in `activities/replacement/etcd_members.py`."""

from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.etcd.removal import SentRemoval
from replace_etcd.kubernetes.cluster import CONFIG_MAP, NODE
from replace_etcd.models import changed
from replace_etcd.models.errors import (
    ClusterError,
    NotSent,
    NotStarted,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    Recovered,
)
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import MemberAdded
from replace_etcd.settings import Settings
from tests.support.scripted.script import TARGET
from tests.unit.wiring.situations.cluster import (
    FAILED,
    NEW,
    OLD,
    SNAPSHOT,
    SURVIVORS,
    TO_COPY,
    new_pod,
    stateful_set,
    template,
)
from tests.unit.wiring.situations.replacement import (
    NODE_2,
    cordoned,
    during,
    edited,
    follows_a_removal,
    in_place,
    locked,
    new_member,
    on_host_path,
    pending,
    rejoined,
    removed,
    resumed,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import (
    InTurn,
    answers,
    attempt,
    cases,
    fence,
    gone,
    inputs,
    members,
    no_record,
    put,
    record,
    target,
)


def alarms(*kinds, of="b1"):
    return [Alarm(member_id=of, alarm=kind) for kind in kinds]


by_image = target(joins_by_itself=True)


async def add_after(find, before):
    successor, _ = await find()
    await before()
    return MemberAdded(member_id=successor.id if successor else "b2", members=[])


CASES = [
    *cases(
        "remove_member",
        during(Phase.SNAPSHOTTING),
        inputs(snapshot=SNAPSHOT),
        also={
            "it has raised an alarm": [answers(recheck_before_change=alarms("NOSPACE"))],
            "it moves on request": [target(moves_on_request=True)],
            "it moves with an alarm": [
                target(moves_on_request=True),
                answers(recheck_before_change=alarms("NOSPACE")),
            ],
            "its pod still runs": [on_host_path],
            "a retry": [attempt(2)],
            "a retry after the command": [
                attempt(2),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers(absence_on_worker=("it is gone", "it may be gone")),
            ],
            "it is removed already": [
                attempt(2),
                removed,
                answers(
                    {"Survivors.alarms": alarms("NOSPACE")},
                    absence_on_worker=("it is gone", "it may be gone"),
                ),
            ],
            "somebody has removed it during the checks": [
                removed,
                answers(recheck_before_change=PreconditionFailed("not listed")),
            ],
            "an earlier removal is lost": [
                resumed,
                record(phase=Phase.HELD, furthest=Phase.REMOVING),
                answers({"removal.is_lost": True}),
            ],
            "the command does not start": [answers({"Survivors.run_in_any": NotStarted("no exec")})],
            "the command is not sent": [
                follows_a_removal,
                answers({"Survivors.run_in_any": NotSent("no connection")}),
            ],
            "a second command does not start": [
                attempt(2),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers({"Survivors.run_in_any": NotStarted("no exec")}),
            ],
            "the command gives no answer": [
                answers({"Survivors.run_in_any": OutcomeUnknown("no answer")}, report_progress=None)
            ],
            "a retaken snapshot is on another worker": [
                inputs(is_snapshot_retaken=True),
                answers(absence_on_worker=("", "it may be gone")),
            ],
            "a run that is past the removal finds its command": [
                fence(phase=Phase.REMOVING),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers(absence_on_worker=("it is gone", "")),
            ],
        },
        refused={
            "it answers again": [answers({"Survivors.must_be_silent": Recovered("it answers")})],
            "a survivor is away": [answers(recheck_before_change=NotYet("no answer"))],
            "a check fails after the command": [
                attempt(2),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers(must_be_wipeable=PreconditionFailed("no")),
            ],
            "an earlier removal may be applied": [resumed, record(phase=Phase.HELD, furthest=Phase.REMOVING)],
            "the snapshot is gone": [answers(absence_on_worker=("it is gone", ""))],
            "the snapshot may be gone": [answers(absence_on_worker=("", "it may be gone"))],
            "the snapshot has left the Pod": [
                inputs(snapshot_in_pod=TO_COPY),
                answers(why_not_in_pod="the Pod is gone"),
            ],
            "it has a successor": [attempt(2), rejoined],
            "the image has replaced it": [attempt(2), rejoined, by_image],
            "the image has replaced it after the command": [
                attempt(2),
                rejoined,
                by_image,
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
            ],
            "the record is gone": [no_record],
            "the record is gone at a retry": [no_record, attempt(2)],
            "the record is gone in a resumed run": [no_record, resumed],
            "the record goes during the checks of a second command": [
                attempt(2),
                record(phase=Phase.REMOVING, furthest=Phase.REMOVING),
                answers(must_be_wipeable=lambda world, *_: gone(CONFIG_MAP, Settings().record)(world)),
            ],
        },
    ),
    *cases(
        "disarm_alarm_of_removed_member",
        during(Phase.CLEANING),
        removed,
        answers({"Survivors.alarms": alarms("NOSPACE")}),
        also={
            "there is none": [answers({"Survivors.alarms": []})],
            "the survivors agree": [
                answers({"Survivors.alarms": alarms("CORRUPT")}, compare_hashes=Named("", difference=""))
            ],
            "etcd refuses": [answers({"Survivors.run_in_any": FAILED})],
            **{
                f"CORRUPT names no member, and the data was {words}": [
                    target(is_proved_wrong=is_proved),
                    answers(
                        {"Survivors.alarms": alarms("CORRUPT", of="0")},
                        compare_hashes=Named("", difference=""),
                    ),
                ]
                for words, is_proved in {"proved wrong": True, "not compared": False}.items()
            },
        },
        refused={
            "the survivors differ": [
                answers(
                    {"Survivors.alarms": alarms("CORRUPT")},
                    compare_hashes=Named("", difference="hashes differ"),
                )
            ],
            "a survivor has one, too": [
                answers({"Survivors.alarms": [*alarms("NOSPACE"), *alarms("NOSPACE", of="a0")]})
            ],
            "CORRUPT is raised meanwhile": [answers({"Survivors.alarms": InTurn([], alarms("CORRUPT"))})],
        },
    ),
    *cases(
        "settle_removal",
        during(Phase.REMOVING),
        removed,
        also={
            "it is still listed": [members(*SURVIVORS, OLD)],
            "it is lost": [answers({"removal.is_lost": True})],
            "it was never sent": [record(phase=Phase.SNAPSHOTTING, furthest=Phase.SNAPSHOTTING)],
            "only an earlier one was applied": [
                follows_a_removal,
                record(furthest=Phase.REJOINING),
                answers({"removal.is_lost": True}),
            ],
            "a second one was applied": [follows_a_removal],
            "the survivors cannot be asked": [answers({"removal.is_lost": NotSent("no connection")})],
            "the record is past the removal": [record(furthest=Phase.CLEANING)],
            "the namespace is gone": [
                no_record,
                answers({"cluster.create": ClusterError(404, "NotFound", "no namespace")}),
            ],
        },
    ),
    *cases(
        "recall_what_was_begun",
        during(Phase.ROLLING_BACK),
        record(furthest=Phase.DRAINING),
        also={
            "the survivors show a removal": [removed],
            "the record shows a removal": [record(furthest=Phase.CLEANING)],
            "a removal was sent": [record(furthest=Phase.REMOVING)],
            "a removal was sent and applied": [record(furthest=Phase.REMOVING), removed],
            "no record, and no edit": [no_record],
            "no record, but the edit": [
                no_record,
                edited,
                answers({"removal.determine_outcome": SentRemoval.UNKNOWN}),
            ],
            "the record has another target": [record(target=changed(TARGET, node="node-3"))],
        },
    ),
    *cases(
        "add_member",
        during(Phase.ADDING),
        edited,
        cordoned,
        removed,
        also={
            "as a voter": [target(join_as_learner=False)],
            "the node was uncordoned": [
                put(NODE, NODE_2, spec={"unschedulable": None}),
                answers({"NewMember.add": lambda _world, _new, find, before, **_: add_after(find, before)}),
            ],
            "by the image": [
                by_image,
                locked,
                pending,
                answers(
                    wait_for_image=MemberAdded(member_id="b2", members=[]), delete_pod_without_existing=None
                ),
            ],
        },
    ),
    *cases(
        "promote_member",
        during(Phase.REJOINING),
        edited,
        new_member,
        answers(
            {"NewMember.promote_when_it_answers": True, "NewMember.promote": True},
            with_diagnosis=lambda _world, reached, *_, **__: reached,
        ),
        also={
            "it is not in sync at once": [answers({"NewMember.promote_when_it_answers": False})],
            "it has joined as a voter": [target(join_as_learner=False)],
            "its pod does not start": [pending],
        },
    ),
    *cases(
        "wait_for_voter",
        during(Phase.REJOINING),
        edited,
        new_pod(),
        new_member,
        answers(serving_members=[*SURVIVORS, NEW], with_diagnosis=lambda _world, reached, *_: reached),
        also={
            "it does not serve": [answers(serving_members=[])],
            "its pod is not Ready": [pending],
            "its pod has the original flag": [stateful_set(template=template()), new_pod(), edited],
            "in place": [in_place, stateful_set(template=template()), new_pod()],
        },
    ),
]

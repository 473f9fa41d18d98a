"""The cases of a restore, of its undo, and of the deletion of kept data."""

import asyncio

from replace_etcd.models import changed
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Impact
from replace_etcd.models.recovery import Action, Procedure, Renaming
from replace_etcd.models.recovery_steps import (
    MembersObserved,
    PlanConfirmed,
    SourceConfirmed,
    SwitchedVolumes,
    TargetUpdated,
    Verified,
)
from replace_etcd.models.repair import Repair
from replace_etcd.models.reset import ResetExamined
from replace_etcd.models.steps import SnapshotTaken, StepResult
from tests.unit.wiring.in_memory_temporal import Fails, meanwhile, person, planned, request, results
from tests.unit.wiring.runs import SWEEPS, cases
from tests.unit.wiring.situations.cluster import FIRST, LAST, SNAPSHOT, TO_COPY
from tests.unit.wiring.situations.recovery import (
    DIAGNOSIS,
    HELD_BACK,
    IMAGE,
    OPTION,
    PROBE,
    REFUSED,
    member_is,
)
from tests.unit.wiring.situations.recovery_runs import (
    LOST,
    continues,
    lost_node,
    plan_recovery,
    recovery,
    updated,
)
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, both, target

suspends = target(
    repair=Repair(
        sentence="", edits=[IMAGE], suspended=[PROBE], suspended_earlier=[OPTION], is_part_of_restore=True
    )
)
copies_later = both(
    target(copies_later=True),
    results(examine_data=lambda _run, input: TargetUpdated(target=input.target, to_copy=TO_COPY)),
)
blocks = target(renaming=Renaming(changes=[]), has_pre_stop_hook=True)
switch_is_retried = both(meanwhile(switch_data=Fails()), person("approve", "retry"))
NOT_CONFIRMED = PlanConfirmed(refusals=[REFUSED])

CASES = [
    *cases(
        "restore",
        recovery(Procedure.RESTORE),
        sweeps=SWEEPS,
        also={
            "a dry run": [request(dry_run=True)],
            "a dry run beside an unfinished run": [request(dry_run=True), continues(Phase.STOPPING)],
            "the plan refuses": [planned(checks=[REFUSED])],
            "a check of another procedure refuses": [planned(checks=Impact.KEEPS_TEMPLATE.concerns(REFUSED))],
            "the examination refuses": [results(examine_data=updated([REFUSED]))],
            "the examination chooses a start": [
                results(examine_data=updated(procedure=Procedure.START_PODS, held_back=HELD_BACK))
            ],
            "that start is refused": [
                planned(checks=Impact.KEEPS_TEMPLATE.concerns(REFUSED)),
                results(examine_data=updated(procedure=Procedure.START_PODS, held_back=HELD_BACK)),
            ],
            "it is declined": [person("decline")],
            "nobody approves": [person("nothing")],
            "it is aborted instead": [person("abort")],
            "the approval no longer applies": [results(confirm_recovery_plan=NOT_CONFIRMED)],
            "a node is lost": [lost_node, person("approve", "off")],
            "nobody confirms that it is off": [lost_node, person("approve", "nothing")],
            "it is aborted at that question": [lost_node],
            "the source still serves": [target(is_provisional=True)],
            "a volume admits one pod": [member_is(FIRST, is_exclusive=True)],
            "the pods stay": [target(keeps_pods=True)],
            "the snapshot is copied later": [copies_later],
            "a member runs, and the snapshot is copied later": [copies_later, target(running_pod=FIRST)],
            "that copy rolls back": [copies_later, meanwhile(stop_clients=Fails())],
            "that copy is given up after a hold": [
                copies_later,
                meanwhile(start_members=Fails()),
                person("approve", "retry"),
            ],
            "a healer is not paused": [
                suspends,
                meanwhile(change_template=Fails("NotPaused")),
                person("approve", "retry"),
            ],
            "the approval no longer applies after that hold": [
                suspends,
                meanwhile(change_template=Fails("NotPaused")),
                person("approve", "retry"),
                results(confirm_recovery_plan=InTurn(PlanConfirmed(), NOT_CONFIRMED)),
            ],
            "an interrupted run is rolled back first": [continues(Phase.STOPPING), blocks, suspends],
            "it continues the switch": [
                continues(Phase.SWITCHING),
                results(find_switched_volumes=SwitchedVolumes(pods=[LAST])),
            ],
            "it continues a switch that has not begun, and fails": [
                continues(Phase.SWITCHING),
                meanwhile(confirm_source=Fails()),
            ],
            "it continues the start": [continues(Phase.STARTING)],
            "the switch is retried": [switch_is_retried],
            "the switch is retried without the restored data": [
                switch_is_retried,
                results(find_switched_volumes=SwitchedVolumes(pods=[], unprepared=[FIRST])),
            ],
            "a member has new writes during the switch": [
                switch_is_retried,
                person("retry"),
                results(
                    find_switched_volumes=SwitchedVolumes(pods=[LAST]),
                    confirm_source=InTurn(SourceConfirmed(), Fails("Moved")),
                ),
            ],
            "a node is lost during the switch": [
                switch_is_retried,
                person("off"),
                target(keeps_pods=True),
                results(observe_members=MembersObserved(members=[LOST], stateful_set_uid="other")),
            ],
            "nobody confirms that during the switch": [
                switch_is_retried,
                results(observe_members=MembersObserved(members=[LOST])),
            ],
            "that node returns": [
                switch_is_retried,
                person("retry"),
                results(observe_members=InTurn(MembersObserved(members=[LOST]), MembersObserved())),
            ],
            "the source has left its volume": [switch_is_retried, member_is(LAST, needs_volume=True)],
            "a volume is lost after the switch": [
                meanwhile(start_members=Fails()),
                person("approve", "retry"),
                results(observe_members=MembersObserved(members=[LOST], failed=[FIRST])),
            ],
            "only a majority serves after a retry": [
                results(verify_recovery=Fails(), observe_members=MembersObserved(failed=[FIRST])),
                person("approve", "retry"),
            ],
            "the verification is denied": [
                results(verify_recovery=Verified.of("no write was tried", members=[]))
            ],
            "the plan has no diagnosis": [planned(diagnosis=None)],
            "a reset comes during the question": [person("reset", "approve")],
            "a reset comes after the switch": [meanwhile(start_members="reset")],
            "a reset comes before the switch": [meanwhile(stop_members="reset")],
            "a reset finds the record of an earlier run": [
                meanwhile(stop_clients="reset"),
                results(examine_reset=ResetExamined(furthest=Phase.STOPPING, previous_run_ids=["earlier"])),
                person("approve", "nothing"),
            ],
            "a reset has forgotten the approval and the switch": [
                meanwhile(examine_data="reset"),
                results(examine_reset=ResetExamined(furthest=Phase.SWITCHING)),
                person("nothing"),
            ],
            "a reset comes after the end": [
                meanwhile(stop_clients="reset"),
                results(examine_reset=ResetExamined()),
            ],
            "the rollback loses the record": [
                meanwhile(stop_members=Fails(), start_members=Fails("LockLost"))
            ],
            "the examination has another diagnosis": [
                results(
                    examine_data=lambda _run, input: TargetUpdated(
                        target=input.target,
                        diagnosis=changed(DIAGNOSIS, cure=Cure.REPLACE),
                        snapshot=SNAPSHOT,
                    )
                )
            ],
            "a lost node returns during the switch": [
                lost_node,
                person("approve", "off", "retry"),
                meanwhile(switch_data=Fails()),
                results(find_switched_volumes=SwitchedVolumes(pods=[LAST])),
            ],
            "the approval names another etcd": [person("approve another etcd")],
            "the approval names the namespace, too": [person("approve with the namespace")],
            "the record has ended when the run plans after a reset": [
                meanwhile(switch_data="reset"),
                results(
                    plan_recovery=lambda run, input: plan_recovery(
                        Named("", **vars(run) | {"record": None}), input
                    )
                ),
            ],
            "the request has given the snapshot": [
                target(copies_later=True),
                results(examine_data=lambda _run, input: TargetUpdated(target=input.target, given=SNAPSHOT)),
            ],
            "the record is lost when the suspensions end": [
                suspends,
                meanwhile(resume_rollouts=Fails("LockLost")),
            ],
            "the record is lost at the hold": [
                meanwhile(switch_data=Fails(), note_recovery_reason=Fails("LockLost"))
            ],
            "the members do not stop again during the switch": [
                switch_is_retried,
                results(
                    find_switched_volumes=SwitchedVolumes(pods=[LAST]),
                    stop_members=InTurn(StepResult(), StepResult(), Fails("Moved")),
                ),
            ],
            "that copy is slow": [
                copies_later,
                results(copy_snapshot=lambda *_: asyncio.sleep(60, SnapshotTaken(snapshot=SNAPSHOT))),
            ],
            "a reset forgets that copy": [copies_later, meanwhile(start_members="reset")],
            "the writes since the first check are set aside": [
                switch_is_retried,
                person("retry"),
                results(
                    find_switched_volumes=SwitchedVolumes(pods=[LAST]),
                    confirm_source=InTurn(SourceConfirmed(fingerprints={FIRST: "log"}), Fails("Moved")),
                ),
            ],
            "a node is lost after a volume is switched": [
                switch_is_retried,
                person("off"),
                results(
                    find_switched_volumes=SwitchedVolumes(pods=[LAST]),
                    observe_members=MembersObserved(members=[LOST]),
                ),
            ],
        },
    ),
    *cases("restore_with_edits", recovery(Procedure.RESTORE), suspends, blocks, sweeps=["fails"]),
    *cases(
        "undo",
        recovery(Procedure.UNDO, action=Action.UNDO),
        also={
            "the old data is another recovery's": [
                results(find_kept_data=InTurn(updated(), updated(token="other")))
            ],
            "the old data is gone": [results(find_kept_data=InTurn(updated(), updated([REFUSED])))],
            "the switch is retried": [switch_is_retried],
            "a volume is lost": [lost_node],
            "it continues the start": [continues(Phase.STARTING)],
        },
    ),
    *cases(
        "deletion",
        recovery(Procedure.DELETE_OLD_DATA, action=Action.DELETE_OLD_DATA),
        also={"the deletion fails": [meanwhile(delete_kept_data=Fails())]},
    ),
]

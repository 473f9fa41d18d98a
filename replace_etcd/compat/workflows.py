"""The released names of the workflows and their engine."""

from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from importlib import import_module
from typing import Any

from replace_etcd.runtime.aliases import Adapter, Function, OldNames, renaming


@dataclass(frozen=True)
class Question:
    """The question of a run in 0.1.0, which did not know since when the run waits."""

    waiting_for: str
    choices: list[str]
    deadline: datetime
    why: str = ""


class _Saga:
    """The methods of `workflows.saga.Saga`, for its successor `Steps`. A step now declares its input type itself."""

    def is_past_the_removal(self: Any) -> bool:
        return not self.can_roll_back

    def set_past_the_removal(self: Any, value: bool) -> None:
        if not value:
            self.member_removal.note_not_sent(follows_earlier_removal=False)
        elif self.can_roll_back:
            self.member_removal.note_sent()

    async def step(self: Any, activity: Any, _input_type: Any, summary: str, /, **fields: Any) -> Any:
        return await self.run(activity, summary, **fields)

    async def cross(self: Any, activity: Any, _input_type: Any, summary: str, /, **fields: Any) -> Any:
        return await self.run_point_of_no_return(activity, summary, **fields)

    async def settle(self: Any, activity: Any, order: Any, summary: str) -> Any:
        del order
        removing = import_module("replace_etcd.models.phase").Phase.REMOVING
        return await self.run_compensation(activity, summary, phase=removing)

    async def compensate(self: Any, activity: Any, _input_type: Any, summary: str, /, **fields: Any) -> Any:
        return await self.run_compensation(activity, summary, **fields)

    def undo_with(self: Any, activity: Any, _input_type: Any, _summary: str, /, **fields: Any) -> None:
        self.to_undo.add(activity.__name__)
        if "backup" in fields:
            self.backup = fields["backup"]

    async def roll_back(self: Any) -> None:
        await _Saga.compensations(self).roll_back()

    async def rest_safely(self: Any, *, removed: bool) -> Any:
        return await _Saga.compensations(self).rest_safely(removed=removed)

    def compensations(self: Any) -> Any:
        created = import_module("workflows.replacement.compensations").Compensations(self)
        return vars(self).setdefault("_saga_compensations", created)

    def start_guard(self: Any, activity: Any, order: Any, summary: str) -> Any:
        del order
        guard, self._saga_guard = self._start_watchdog(activity, summary)
        return guard

    async def end_guard(self: Any, guard: Any) -> None:
        guard.cancel()
        with suppress(import_module("temporalio.exceptions").ActivityError):
            await guard

    async def request_cancellation(self: Any, activity: Any) -> None:
        del activity
        await import_module("workflows.engine.report").request_cancellation()


def _asker_as_protocol(init: Function) -> Function:
    """`Asker` was a protocol in 0.3.0, so a subclass passes no arguments, and has its own state."""

    def adapted(self: Any, audit: Any = None, changed: Any = None) -> None:
        if audit is not None:
            init(self, audit, changed)

    return adapted


def _bind_with_target(bind: Function) -> Function:
    """Release 0.1.0 took the whole target instead of the replica's name."""

    def adapted(self: Any, replica: Any) -> None:
        bind(self, getattr(replica, "replica", replica))

    return renaming(pins="replica")(adapted)


def _announce_plan(self: Any, request: Any, result: Any) -> None:
    import_module("workflows.replacement.report").announce_plan(self, request, result)


async def _hold_for_node(self: Any, limit: Any, why: Any, *, may_move: bool) -> Any:
    choices = ["resolve retry", "resolve abandon", "abort", *(["confirm_node_down"] if may_move else [])]
    return await self.ask_about_nodes(limit, why, choices)


async def _wait_for_node_down(self: Any, limit: Any, why: Any) -> Any:
    _, confirmation = await self.ask_about_nodes(limit, why, ["confirm_node_down", "abort"])
    return confirmation


async def _rest_safely(self: Any, *, removed: bool) -> str:
    return str(await self.leave_safe_state(removed=removed))


def _procedures() -> Any:
    return import_module("workflows.replacement.procedures").PROCEDURES


def _compensations_of_both_procedures(init: Function) -> Function:
    """Up to 0.3.0 there was one procedure, so nobody passed the procedures."""

    def adapted(self: Any, steps: Any, procedures: Any = None) -> None:
        init(self, steps, procedures or _procedures())

    return adapted


async def _accept_any_plan(_reset: Any) -> None:
    """Up to 0.3.0, a run did not compare plans after a wait."""


def _run_of_both_procedures(init: Function) -> Function:
    """The same for the run of a replacement."""

    def adapted(self: Any, procedures: Any = None, compare_plan: Any = _accept_any_plan) -> None:
        init(self, procedures or _procedures(), compare_plan)

    return adapted


def _backup(self: Any) -> Any:
    return self._steps.backup or import_module("replace_etcd.models.plan").Backup()


def _set_backup(self: Any, backup: Any) -> None:
    self._steps.backup = backup


def _keep_backup(self: Any, backup: Any) -> None:
    self._steps.backup = backup
    self._steps.to_undo.add("restore_pod_disruption_budget")


def _known_to_a_replacement(run: Any) -> dict[str, Any]:
    return {
        **run.mounted_volume,
        "backup": run.backup,
        "delete_emptydir_data": run.request.delete_emptydir_data,
        "force": run.request.force_drain,
        "approved": run.approved_evictions,
        "skip_uids": [run.utility_pod.uid],
        "required": run.request.require_snapshot,
        "new_member_id": run.report.new_member_id,
        "patience_seconds": run.request.limits.rejoin.total_seconds(),
    }


def _known_to_a_recovery(run: Any) -> dict[str, Any]:
    return {"pods": run.target.member_pods, "request": run.request, "fingerprints": run.fingerprints}


def _filled(known: Function, run: Any, activity: Any, fields: dict[str, Any]) -> dict[str, Any]:
    """In 0.3.0 a run filled a step's input by the names of its fields. Only such a caller omits a required field."""
    wanted = activity.step_options.input.model_fields
    if all(name in (*fields, "target", "fence") or not field.is_required() for name, field in wanted.items()):
        return fields
    return {name: value for name, value in known(run).items() if name in wanted} | fields


def _step_filled_from(known: Function) -> Adapter:
    def adapt(step: Function) -> Function:
        async def adapted(self: Any, activity: Any, summary: str = "", /, **fields: Any) -> Any:
            return await step(self, activity, summary, **_filled(known, self, activity, fields))

        return adapted

    return adapt


async def _compensate(self: Any, activity: Any, /, **fields: Any) -> None:
    await self.steps.run_compensation(activity, **_filled(_known_to_a_recovery, self, activity, fields))


_UPDATE = renaming(approval="data", reason="data", resolution="data", word="data")


_ANSWERS = ("approve", "decline", "resolve", "confirm_node_down")


NAMES = OldNames(
    moved={
        "workflows.chronicle": "workflows.engine.audit",
        "workflows.conversation": "workflows.engine.questions",
        "workflows.deliver_audit": "workflows.engine.delivery",
        "workflows.discover": "workflows.inspections",
        "workflows.doctor": "workflows.inspections",
        "workflows.endings": "workflows.engine.report",
        "workflows.engine.approval": "workflows.replacement.approval",
        "workflows.engine.compensations": "workflows.replacement.compensations",
        "workflows.engine.deleted_node": "workflows.replacement.approval",
        "workflows.engine.failed_replicas": "workflows.fleet.replicas",
        "workflows.engine.input": "workflows.engine.answers",
        "workflows.engine.one_approval": "workflows.fleet.approval",
        "workflows.engine.parent": "workflows.replacement.parent",
        "workflows.engine.recovery": "workflows.replacement.rollback",
        "workflows.engine.removal": "workflows.replacement.removal_state",
        "workflows.engine.report": "workflows.replacement.report",
        "workflows.engine.shown_question": "workflows.engine.answers",
        "workflows.engine.steps": "workflows.replacement.steps",
        "workflows.options": "workflows.engine.activities",
        "workflows.recovery.addition": "workflows.recovery.add_members",
        "workflows.recovery.interrupted": "workflows.recovery.rollback",
        "workflows.recovery.procedure": "workflows.recovery.restore",
        "workflows.replacement.eviction": "workflows.replacement.removal",
        "workflows.replacement.member_removal": "workflows.replacement.removal",
        "workflows.replacement.new_volume": "workflows.replacement.removal",
        "workflows.replacement.recovery": "workflows.replacement.rollback",
        "workflows.replacement.reservation": "workflows.replacement.locks",
        "workflows.replacement.todo": "workflows.replacement.run",
        "workflows.replacement.without_claim": "workflows.replacement.removal",
        "workflows.saga": "workflows.replacement.steps workflows.engine.errors",
        "workflows.survey": "workflows.inspections",
        "workflows.survey_etcd": "workflows.inspections",
        "workflows.telling": "workflows.engine.delivery",
        "workflows.ways_back": "workflows.replacement.compensations",
    },
    renamed={
        "workflows.conversation": {
            "Conversation": "workflows.replace_etcd_replica.ReplaceEtcdReplica",
            "Question": "replace_etcd.compat.workflows.Question",
        },
        "workflows.endings": {"Endings": "workflows.replace_etcd_replica.ReplaceEtcdReplica"},
        "workflows.engine.activities": {"Patience": "Timeouts"},
        "workflows.engine.audit": {"Chronicle": "AuditTrail"},
        "workflows.fleet.approval": {"OneApproval": "FleetApproval"},
        "workflows.replacement.rollback": {"Recovery": "Rollback"},
        "workflows.replacement.steps": {"Saga": "Steps"},
    },
    members={
        "workflows.engine.audit.AuditTrail": {
            "told": "event_count",
            "asks": "note_question",
            "ends": "note_result",
            "heard": "note_answer",
            "announce_plan": _announce_plan,
        },
        "workflows.engine.errors.StepFailed": {
            "why": property(lambda self: str(self.failure)),
            "is_late": "lost_lock",
            "forgets_what_was_begun": "lacks_earlier_changes",
            "lacks_room": "lacks_the_volume",
            "forgets_the_removal": property(lambda self: self.kind == "RemovalForgotten"),
            "lacks_the_volume": property(lambda self: self.kind in ("UtilityPodGone", "VolumeTaken")),
        },
        "workflows.engine.questions.Questions": {
            "hold_for_node": _hold_for_node,
            "wait_for_node_down": _wait_for_node_down,
        },
        "workflows.replacement.compensations.Compensations": {
            "backup": property(_backup, _set_backup),
            "keep": _keep_backup,
            "rest_safely": _rest_safely,
        },
        "workflows.recovery.run.Run": {"compensate": _compensate},
        "workflows.replacement.parent.Parent": {"tell": "notify"},
        "workflows.replacement.removal_state.Removal": {"has_way_back": "can_roll_back"},
        "workflows.replacement.steps.Steps": {
            "removal": "member_removal.state",
            "how_much_is_back": property(lambda self: str(self.journal.restoration)),
            "rollback_summary": property(lambda self: str(self.journal.restoration)),
            "left": property(lambda self: [*map(str, self.journal.leftovers)]),
            "knows_all_that_was_begun": "covers_earlier_runs",
            "pins": "target",
            "way_back": "can_roll_back",
            "steps": "journal.done",
            **{name: f"journal.{name}" for name in ("current", "current_since", "done", "restored")},
            "stops": "interruptions.stops",
            "request_stop": lambda self: self.interruptions.request_stop(),
            "knows_every_way_back": "covers_earlier_runs",
            "look": "run_read_only",
            "past_the_point_of_no_return": property(_Saga.is_past_the_removal, _Saga.set_past_the_removal),
            "step": _Saga.step,
            "cross": _Saga.cross,
            "settle": _Saga.settle,
            "compensate": _Saga.compensate,
            "undo_with": _Saga.undo_with,
            "roll_back": _Saga.roll_back,
            "rest_safely": _Saga.rest_safely,
            "survivors_guarded": lambda self: self.watchdog_of_survivors(),
            "start_guard": _Saga.start_guard,
            "end_guard": _Saga.end_guard,
            "request_cancellation": _Saga.request_cancellation,
        },
        "workflows.fleet.replicas.FailedReplicas": {"hear": "note_event"},
        "workflows.replacement.run.Run": {"recovery": "rollback"},
    },
    classes_with_keywords=(
        "workflows.replacement.parent.Parent",
        "workflows.replacement.removal_state.Removal",
        "workflows.replacement.steps.Steps",
        "workflows.replacement.rollback.Rollback",
    ),
    adapters={
        "workflows.replacement.compensations": {"Compensations.__init__": _compensations_of_both_procedures},
        "workflows.replacement.run": {
            "Run.__init__": _run_of_both_procedures,
            "Run.step": _step_filled_from(_known_to_a_replacement),
        },
        "workflows.recovery.run": {
            "Run.__init__": lambda init: lambda self, compare_plan=_accept_any_plan: init(self, compare_plan),
            "Run.step": _step_filled_from(_known_to_a_recovery),
        },
        "workflows.engine.audit": {
            "AuditTrail.begin_about": renaming(told="earlier_events"),
            "AuditTrail.bind": _bind_with_target,
            "AuditTrail.note_answer": renaming(word="answer"),
        },
        "workflows.engine.report": {"RunReport.show": renaming(tells_phase="upserts_phase")},
        "workflows.fleet.replicas": {"FailedReplicas.note_event": renaming(told="report")},
        "workflows.engine.questions": {"Asker.__init__": _asker_as_protocol},
        "workflows.replace_etcd_replica": {
            f"ReplaceEtcdReplica.{name}": _UPDATE for name in (*_ANSWERS, "abort")
        },
        "workflows.replace_failed_replicas": {
            **{f"ReplaceFailedReplicas.{name}": _UPDATE for name in _ANSWERS},
            "ReplaceFailedReplicas.replica_told": renaming(told="report"),
        },
    },
)

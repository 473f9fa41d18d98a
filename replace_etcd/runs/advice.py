"""Chooses the advice for an etcd that no replacement would cure. No I/O.

An alert always asks for a replacement. If etcd needs something else, the person has to read the diagnosis and its one
next action first, and not the remedy of every check that has refused the replacement.
"""

from replace_etcd.models.commands import NAMESPACE, OurCommand
from replace_etcd.models.etcd_diagnosis import ActionKind, Cure, NextAction
from replace_etcd.models.kinds import RECOVERY, of_action
from replace_etcd.models.notice import Notice, NoticeEvent
from replace_etcd.models.plan import Plan
from replace_etcd.models.result import Outcome

STATEFUL_SET = "--stateful-set"
NEEDS = {
    ActionKind.REPAIR: "needs a repair",
    ActionKind.ADD_MEMBERS: "needs a repair",
    ActionKind.RESTORE: "needs a recovery",
    ActionKind.DECIDE: "needs a decision",
    ActionKind.WAIT: "needs time",
}


def instead_of_replacement(outcome: NoticeEvent | None, plan: Plan | None) -> NextAction | None:
    """Return the next action after a refused replacement; None if only the refusals say what to do."""
    if outcome is not Outcome.REFUSED or plan is None or plan.diagnosis is None or not plan.refusals:
        return None
    action = plan.diagnosis.next
    if action is None or action.kind not in NEEDS:
        return None
    commands = action.remedy.command_values
    refers_to_plan = any(isinstance(command, OurCommand) and command.name == "plan" for command in commands)
    is_unknown = plan.diagnosis.cure is Cure.UNKNOWN
    return None if refers_to_plan or is_unknown or plan.needs_no_replacement else action


def with_next_action(notice: Notice, plan: Plan | None) -> Notice:
    """Put the next action in place of a replacement's refusals, which stay in the notice's `reason`."""
    action = instead_of_replacement(notice.event, plan) if of_action(notice.action).replaces_members else None
    if action is None or notice.situation is None:
        return notice
    situation = notice.situation.model_copy(update={"cause": "", "failure": None, "remedy": [action.remedy]})
    return notice.model_copy(update={"situation": situation})


def repair_command(action: NextAction | None) -> OurCommand | None:
    """Return the `recover` command that a button may start; None if the action has other commands or options."""
    if action is None or action.kind not in (ActionKind.REPAIR, ActionKind.ADD_MEMBERS):
        return None
    match action.remedy.command_values:
        case [OurCommand(name=RECOVERY.command) as command] if {*command.options} == {
            NAMESPACE,
            STATEFUL_SET,
        }:
            return command
    return None

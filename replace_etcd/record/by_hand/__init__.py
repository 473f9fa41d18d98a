"""Instructions for a person with kubectl, for when Temporal is gone; the record carries them for its phase.

Pure: from the record and the settings to a text that a person can follow and a shell can run
(`replace_etcd.record.by_hand.shell`). It begins with the state of the replacement, and with what must not be done. Then
come the remaining steps, each of which can be repeated safely.
"""

from replace_etcd.models.phase import PAST_THE_REMOVAL, REJOINED, Phase, further
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.models.record import BY_HAND, Record
from replace_etcd.models.result import one_line
from replace_etcd.record.by_hand.completion import Completion
from replace_etcd.record.by_hand.names import basics
from replace_etcd.record.by_hand.rollback import Rollback
from replace_etcd.record.by_hand.shell import (
    Step,
    numbered,
    quote,
    remark,
)
from replace_etcd.record.by_hand.steps import take_over
from replace_etcd.settings import Settings

NEVER = (
    "Until all voters have started, NEVER {edits}restart or"
    " drain a survivor, or wipe the data of a member that a survivor lists. One more failure costs the quorum."
)
STATES = {
    Phase.REMOVING: "Member {id} may or may not be removed. Nothing can be rolled back; finish the replacement.",
    Phase.CLEANING: "Member {id} is removed. {cleaning}",
    Phase.ADDING: "Member {id} is removed, and its data directory is empty. {adding}",
    Phase.REJOINING: "The new member of {replica} was added. It has to start and to get in sync.",
    Phase.RESTORING: "The new member of {replica} is a voter. Flag, strategy and budget have to be restored.",
    Phase.VERIFYING: "The new member of {replica} is a voter, and everything is restored, but not verified yet.",
}
BEFORE = (
    "Nothing is removed: member {id} of {replica} is still listed, and everything can be restored. Do not delete or"
    " restart a survivor, and do not remove the member by hand now."
)
STOPPED = (
    "The replacement has stopped here. The PodDisruptionBudget exists. Unless the last sentence says otherwise,"
    " there is no utility Pod."
)
STOPPED_REMOVED = (
    "{node} is schedulable. If {replica} restarts again and again with existing, that is harmless."
)
STOPPED_IMAGE = "{node} is schedulable: {replica} may start, and its image may add the new member."
STOPPED_UNKNOWN = (
    "{node} stays cordoned until it is certain that the member is removed: {replica} must not start before"
    " that."
)


def instructions(record: Record, settings: Settings) -> str:
    """Return the instructions for the record's phase."""
    return "\n\n".join([_opening(record, settings), _state(record), numbered(_steps(record, settings))])


def _opening(record: Record, settings: Settings) -> str:
    namespace = _namespace(record)
    template = f'{{{{index .data "{BY_HAND}"}}}}'
    read = f"kubectl -n {quote(namespace)} get configmap {quote(settings.record)} -o go-template={quote(template)}"
    return "\n".join(
        [
            remark(
                f"{record.replica} of {namespace}, on {record.node}, is being replaced; phase: {record.phase.value}."
            ),
            remark(
                "If Temporal or its workers are gone, you can go on with kubectl. Lines that begin with # are"
                " explanations, all others are commands. Paste one step at a time, and go on only when it has ended"
                " without STOP or an error. Or save this text to a file, and run sh -e FILE:"
            ),
            f"#   {read} > FILE",
            remark("Every step can be repeated safely. If workers are running, leave it to them."),
        ]
    )


def _state(record: Record) -> str:
    """Describe the state, and what must not be done now."""
    furthest = _furthest(record)
    joins_by_itself = record.target is not None and record.target.joins_by_itself
    sentences = [STATES.get(furthest, BEFORE)]
    if furthest in STATES and _has_stopped(record):
        removed = STOPPED_IMAGE if joins_by_itself else STOPPED_REMOVED
        sentences += [STOPPED, STOPPED_UNKNOWN if furthest is Phase.REMOVING else removed]
    if furthest in STATES and furthest not in REJOINED:
        sentences.append(NEVER)
    facts = {
        "id": record.member_id,
        "replica": record.replica,
        "node": record.node,
        "edits": _edits(record.target),
        "cleaning": "It needs a new volume next."
        if record.target is not None and record.target.volume_to_leave
        else "Its data directory has to be emptied next.",
        "adding": "Its image adds the new member."
        if joins_by_itself
        else "The new member has to be added next.",
    }
    state = [sentence.format(**facts) for sentence in sentences]
    return remark(" ".join([*state, f"Why it stopped: {one_line(record.reason)}" if record.reason else ""]))


def _edits(target: ReplacementTarget | None) -> str:
    """Return what must not be undone."""
    if target is not None and target.is_reconciled:
        return ""
    flag = "" if target is not None and target.joins_by_itself else "set the flag back to new, "
    return f"{flag}change updateStrategy from OnDelete, "


def _steps(record: Record, settings: Settings) -> list[Step]:
    target = record.target
    if target is None or not target.survivors:
        return _without_target(record, settings)
    furthest = _furthest(record)
    if furthest not in PAST_THE_REMOVAL:
        return _roll_back(Rollback(record, target, settings))
    steps = Completion(record, target, settings)
    if furthest in REJOINED:
        return [*steps.begin(), steps.free_node(), *_restore(steps)]
    return [
        *steps.begin(),
        *([] if target.is_reconciled else [steps.check_edit()]),
        *_complete(steps, furthest, stopped=_has_stopped(record)),
        steps.join(),
        *_restore(steps),
    ]


def _roll_back(steps: Rollback) -> list[Step]:
    """Return the compensations in their order (docs/contract.md, Stop and resume, 2)."""
    return [
        *steps.begin(),
        steps.check_member_is_listed(),
        *steps.budget(),
        *([] if steps.target.is_reconciled else [steps.restore_template()]),
        *([] if steps.target.joins_by_itself else [steps.restore_pod()]),
        steps.delete_utility_pod(),
        steps.free_node(),
        *steps.restore_service(),
        *steps.end(replaced=False),
    ]


def _complete(steps: Completion, furthest: Phase, *, stopped: bool) -> list[Step]:
    """Return the steps from the removal to the start of the new member, without those that are certainly done.

    A replacement that has stopped has uncordoned the node, and the pod may have started on the directory: it is emptied
    again.
    """
    if steps.target.joins_by_itself:
        return _leave_to_image(steps, furthest)
    found: list[Step] = []
    if furthest is Phase.REMOVING:
        found.append(steps.remove())
    if furthest in (Phase.REMOVING, Phase.CLEANING):
        found += steps.disarm()
    if furthest is Phase.REJOINING and not stopped:
        found += [steps.free_node(), steps.wait_for_start()]
    if furthest is Phase.REJOINING or (furthest is Phase.ADDING and stopped):
        found.append(steps.remove_unstarted())
    if furthest is not Phase.ADDING or stopped:
        found += steps.empty_directory()
    return [*found, steps.add(), steps.free_node()]


def _leave_to_image(steps: Completion, furthest: Phase) -> list[Step]:
    """Return the same where the image adds the new member, as soon as its pod may start on an empty directory.

    Where that may have begun, it gets time to end: nothing is removed or wiped that has started.
    """
    if furthest is Phase.REMOVING:
        found = [steps.remove(), *steps.disarm()]
    elif furthest is Phase.CLEANING:
        found = steps.disarm()
    else:
        found = [steps.free_node(), steps.wait_for_start(), steps.remove_unstarted()]
    return [*found, *steps.empty_directory(), steps.free_node()]


def _restore(steps: Completion) -> list[Step]:
    strategy = [] if steps.target.is_reconciled else [steps.restore_strategy()]
    restored = [*steps.restore_flag(), *steps.budget(), *strategy, *steps.restore_service()]
    return [*restored, *steps.delete_old_data(), *steps.end(replaced=True)]


def _without_target(record: Record, settings: Settings) -> list[Step]:
    """A record of an earlier release lacks the original state: take it over, look, and ask."""
    namespace = _namespace(record)
    kubectl = f"kubectl -n {quote(namespace)}"
    names = Step("Short names for what follows. They change nothing.", basics(record, namespace, settings))
    look = Step(
        "This record is of an earlier release, and lacks what the next steps need. Ask the vendor's support.",
        [f"{kubectl} get pdb,statefulset,pods -o wide", f"kubectl get node {quote(record.node)}"],
        explanation="After you have given the record back, a new run of replace-etcd continues from the state that it"
        " finds.",
    )
    return [names, take_over(record, namespace, settings), look]


def _namespace(record: Record) -> str:
    """Return the user cluster; a record without pins has it only in the workflow's id, after the prefix."""
    return record.target.user_cluster if record.target else record.workflow_id.partition(".")[2]


def _furthest(record: Record) -> Phase:
    return Phase.REMOVING if _is_listed_again(record) else further(record.furthest, record.phase)


def _is_listed_again(record: Record) -> bool:
    """Whether the member is to be removed in its turn, and no other one was added for it yet."""
    target = record.target
    if target is None or not target.follows_earlier_removal:
        return False
    earlier = (None, target.member_id, *(survivor.member_id for survivor in target.survivors))
    return record.furthest is Phase.REJOINING and record.new_member_id in earlier


def _has_stopped(record: Record) -> bool:
    return record.phase is Phase.HELD or record.outcome is not None

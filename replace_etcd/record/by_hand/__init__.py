"""Manual instructions to finish or roll back a replacement with kubectl, in case Temporal is unavailable. No I/O.

The record in the cluster holds the instructions for its current phase. They are a text that a person can follow and a
shell can run (`replace_etcd.record.by_hand.shell`). The text begins with the state of the replacement and with what
must not be done. The remaining steps follow, and each step can be repeated safely.
"""

from replace_etcd.models.phase import PAST_THE_REMOVAL, REJOINED, Phase, further
from replace_etcd.models.record import BY_HAND, Record
from replace_etcd.models.result import one_line
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand.completion import Completion, CompletionByImage
from replace_etcd.record.by_hand.in_place import STATE, InPlace
from replace_etcd.record.by_hand.names import basics
from replace_etcd.record.by_hand.recovery import recovery_instructions
from replace_etcd.record.by_hand.rollback import Rollback
from replace_etcd.record.by_hand.shell import Step, numbered, quote, remark
from replace_etcd.record.by_hand.steps import take_over
from replace_etcd.record.by_hand.without_claim import CompletionByImageWithoutClaim, CompletionWithoutClaim
from replace_etcd.settings import Settings

NEVER = (
    "Until all voters have started, NEVER {edits}restart or"
    " drain a survivor, or wipe the data of a member that a survivor lists. One more failure would lose the quorum."
)
STATES = {
    Phase.REMOVING: "Member {id} may or may not be removed. Nothing can be rolled back; finish the replacement.",
    Phase.CLEANING: "Member {id} is removed. {cleaning}",
    Phase.ADDING: "Member {id} is removed, and its data directory is empty. {adding}",
    Phase.REJOINING: "The new member of {replica} was added. It has to start and to get in sync.",
    Phase.RESTORING: "The new member of {replica} is a voter. The StatefulSet and its PDB have to be restored.",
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
STOPPED_UNKNOWN = (
    "{node} stays cordoned until it is certain that the member is removed: {replica} must not start before"
    " that."
)


def instructions(record: Record, settings: Settings) -> str:
    """Return the manual instructions for the record's phase, as a shell script with comments."""
    if record.recovery:
        return recovery_instructions(record, record.recovery, settings)
    return "\n\n".join([_opening(record, settings), _state(record), numbered(_steps(record, settings))])


def _opening(record: Record, settings: Settings) -> str:
    namespace = _namespace(record)
    template = f'{{{{index .data "{BY_HAND}"}}}}'
    read = f"kubectl -n {quote(namespace)} get configmap {quote(settings.record)} -o go-template={quote(template)}"
    local = f"{record.held_by} runs it in local mode: the same command continues it on that machine."
    return "\n".join(
        [
            remark(
                f"{record.replica} of {namespace}, on {record.node}, is being replaced; phase: {record.phase.value}."
            ),
            remark(
                "If replace-etcd cannot finish this run, you can continue with kubectl. Lines that begin with # are"
                " explanations, all others are commands. Paste one step at a time, and continue only when it has ended"
                " without STOP or an error. Or save this text to a file, and run sh -e FILE:"
            ),
            f"#   {read} > FILE",
            remark("Every step can be repeated safely. If replace-etcd still runs, let it continue instead."),
            *([remark(local)] if record.held_by else []),
        ]
    )


def _state(record: Record) -> str:
    """Describe the state of the replacement, and what must not be done in that state."""
    furthest = _furthest(record)
    why = f"Why it stopped: {one_line(record.reason)}" if record.reason else ""
    if (target := record.target) and target.in_place:
        return remark(f"{STATE.format(pods=', '.join(target.replicas))} {why}")
    completion = _completion(record.target)
    is_edited = record.target is None or record.target.edit_policy.allows_edits
    sentences = [STATES.get(furthest, BEFORE)]
    if furthest in STATES and _has_stopped(record):
        sentences += [STOPPED, STOPPED_UNKNOWN if furthest is Phase.REMOVING else completion.NODE_AFTER_STOP]
    if furthest in STATES and furthest not in REJOINED:
        sentences.append(NEVER)
    facts = {
        "id": record.member_id,
        "replica": record.replica,
        "node": record.node,
        "edits": completion.EDITS_TO_KEEP if is_edited else "",
        "cleaning": "It needs a new volume next."
        if record.target is not None and record.target.volume_to_leave
        else "Its data directory has to be emptied next.",
        "adding": completion.NEXT_AFTER_WIPE,
    }
    state = [sentence.format(**facts) for sentence in sentences]
    return remark(" ".join([*state, why]))


def _completion(target: ReplacementTarget | None) -> type[Completion]:
    """Choose the steps after the removal, by who adds the new member and by the kind of volume."""
    if target is not None and not target.data_volume.follows_replica:
        return (
            CompletionWithoutClaim if target.joining.workflow_adds_member else CompletionByImageWithoutClaim
        )
    return Completion if target is None or target.joining.workflow_adds_member else CompletionByImage


def _steps(record: Record, settings: Settings) -> list[Step]:
    target = record.target
    if target is None or not target.survivors:
        return _without_target(record, settings)
    if target.in_place:
        return InPlace(record, target, settings).all(is_removed=_furthest(record) in PAST_THE_REMOVAL)
    if _furthest(record) in PAST_THE_REMOVAL:
        steps = _complete(_completion(target)(record, target, settings))
    else:
        steps = _roll_back(Rollback(record, target, settings))
    return [step for step in steps if target.edit_policy.allows_edits or not step.needs_editable_objects]


def _roll_back(steps: Rollback) -> list[Step]:
    """Return the steps of a rollback, in the order of the compensations (docs/contract.md, Stop and resume, 2)."""
    may_have_existing = steps.target.joining.edits_flag and steps.target.data_volume.follows_replica
    return [
        *steps.begin(),
        steps.check_member_is_listed(),
        *steps.budget(),
        steps.restore_template(),
        *([steps.restore_pod()] if may_have_existing else []),
        steps.delete_utility_pod(),
        steps.free_node(),
        *steps.restore_service(),
        *steps.end(replaced=False),
    ]


def _complete(steps: Completion) -> list[Step]:
    """Return the steps that finish a replacement whose member is, or may be, removed."""
    furthest = _furthest(steps.record)
    if furthest in REJOINED:
        join = [steps.free_node()]
    else:
        stopped = _has_stopped(steps.record)
        join = [steps.check_edit(), *steps.until_start(furthest, stopped=stopped), steps.join()]
    return [
        *steps.begin(),
        *join,
        *steps.restore_flag(),
        *steps.budget(),
        steps.restore_strategy(),
        *steps.restore_service(),
        *steps.delete_old_data(),
        *steps.end(replaced=True),
    ]


def _without_target(record: Record, settings: Settings) -> list[Step]:
    """Return the steps for a record of an earlier release, which lacks the original state: take over and inspect."""
    namespace = _namespace(record)
    kubectl = f"kubectl -n {quote(namespace)}"
    title = "Define shell functions for the following steps. This changes nothing."
    names = Step(title, basics(record, namespace, settings))
    inspect = Step(
        "This record is of an earlier release, and lacks what the next steps need. Ask the vendor's support.",
        [f"{kubectl} get pdb,statefulset,pods -o wide", f"kubectl get node {quote(record.node)}"],
        explanation="After you have released the record, a new run of replace-etcd continues from the state that it"
        " finds.",
    )
    return [names, take_over(record, namespace, settings), inspect]


def _namespace(record: Record) -> str:
    """Return the user cluster. A record without a target has it only in the workflow ID, after the prefix."""
    return record.target.user_cluster if record.target else record.workflow_id.partition(".")[2]


def _furthest(record: Record) -> Phase:
    return Phase.REMOVING if _is_listed_again(record) else further(record.furthest, record.phase)


def _is_listed_again(record: Record) -> bool:
    """Whether a second member has to be removed after an earlier removal, and no new member replaces it yet."""
    target = record.target
    if target is None or not target.follows_earlier_removal:
        return False
    earlier = (None, target.member_id, *(survivor.member_id for survivor in target.survivors))
    return record.furthest is Phase.REJOINING and record.new_member_id in earlier


def _has_stopped(record: Record) -> bool:
    return record.phase is Phase.HELD or record.outcome is not None

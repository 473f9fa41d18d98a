"""The manual instructions for the runbook: the state in each phase, and the steps that roll back or finish."""

from replace_etcd.models.phase import PAST_THE_REMOVAL, REJOINED, Phase
from replace_etcd.models.record import Record
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand import next_volume
from replace_etcd.record.by_hand.completion import Completion, CompletionByImage
from replace_etcd.record.by_hand.rollback import Rollback
from replace_etcd.record.by_hand.shell import Step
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


def state(record: Record, furthest: Phase) -> str:
    """Describe the state of the replacement, and what must not be done in that state."""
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
    return " ".join(sentence.format(**facts) for sentence in sentences)


def steps(record: Record, target: ReplacementTarget, settings: Settings, furthest: Phase) -> list[Step]:
    """Return the steps that roll back, or after the removal the steps that finish the replacement."""
    if furthest in PAST_THE_REMOVAL:
        all_steps = _complete(_completion(target)(record, target, settings), furthest)
    else:
        all_steps = _roll_back(Rollback(record, target, settings))
    return [step for step in all_steps if target.edit_policy.allows_edits or not step.needs_editable_objects]


def _completion(target: ReplacementTarget | None) -> type[Completion]:
    """Choose the steps after the removal, by who adds the new member and by the kind of volume."""
    if target is not None and not target.data_volume.follows_replica:
        return (
            CompletionWithoutClaim if target.joining.workflow_adds_member else CompletionByImageWithoutClaim
        )
    return Completion if target is None or target.joining.workflow_adds_member else CompletionByImage


def _roll_back(steps: Rollback) -> list[Step]:
    may_have_existing = steps.target.joining.edits_flag and steps.target.data_volume.follows_replica
    if steps.target.leaves_ready_node and steps.target.flag.original == steps.target.flag.existing:
        may_have_existing = False  # the pod has always had that flag, and its member may be healthy
    return [
        *steps.begin(),
        steps.check_member_is_listed(),
        *steps.budget(),
        steps.restore_template(),
        *([steps.restore_pod()] if may_have_existing else []),
        steps.delete_utility_pod(),
        *next_volume.discard(steps),
        steps.free_node(),
        *steps.restore_service(),
        *steps.end(replaced=False),
    ]


def _complete(steps: Completion, furthest: Phase) -> list[Step]:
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


def _has_stopped(record: Record) -> bool:
    return record.phase is Phase.HELD or record.outcome is not None

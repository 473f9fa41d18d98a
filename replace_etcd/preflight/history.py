"""Decides whether the wipe deletes the failed member's data, keeps it, or leaves that decision to a person.

The data is *proved* if a comparison shows that the survivors have all of it.
"""

from dataclasses import dataclass

from replace_etcd.diagnosis.advice.whose_data import remedy_to_decide
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.pods.kept_data import HISTORY
from replace_etcd.kubernetes.pods.wipe import old_data_on_volume
from replace_etcd.models.errors import NoProgress, PreconditionFailed
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.value import Compared
from replace_etcd.preflight.procedures.choice import procedure_of
from replace_etcd.preflight.storage.volume import VolumeTrial

OLD_HISTORY = "old history"
NO_PLACE = "the volume has no place to keep that data"


@dataclass(frozen=True)
class OldHistory:
    """Whether the wipe keeps the old data for good, and why."""

    is_kept: bool
    check: Check


def announce(
    target: ReplacementTarget, *, has_room: bool | None, awaits_approval: bool = False
) -> list[Check]:
    """Say in the plan what becomes of unproved data. `has_room` is None if the volume was not measured."""
    if target.source:  # `warn_of_chosen_source` reports what becomes of the data
        return []
    unproved = f"if the survivors cannot be proved to have the data of {target.replica}"
    if has_room is False or not _has_place(target):
        evidence = f"{unproved}, that data is deleted unproved: {_obstacle(target)}"
        return [Check.warn(OLD_HISTORY, evidence, "copy that data off the volume first if you may need it")]
    room = "has that room now" if has_room else "was not measured yet"
    evidence = (
        f"{unproved}, that data is kept, or without room for the new database and its defragmentation is deleted"
        f" unproved; the volume {room}"
    )
    return [Check.of(OLD_HISTORY, Verdict.WARN if awaits_approval and not has_room else Verdict.OK, evidence)]


def as_chosen(target: ReplacementTarget, trial: VolumeTrial) -> OldHistory:
    """Decide after a person has chosen the survivors' data with `--source`: keep the old data if there is room."""
    evidence = f"the data of {target.source} is chosen over that of {target.replica}"
    if trial.has_room_to_keep and _has_place(target):
        return _kept(target, evidence)
    return _deleted(f"{evidence}; {NO_PLACE}, so it is deleted")


def as_compared(target: ReplacementTarget, trial: VolumeTrial, compared: Compared) -> OldHistory:
    """Delete proved data, and keep other data if there is room.

    If the volume has writes that the survivors lack, a person has to decide: raise `PreconditionFailed`. After a
    removal such data is kept instead, and `NoProgress` is raised if it cannot be kept.
    """
    comparison = compared.comparison
    replica = target.replica
    if comparison.has_more(replica):
        evidence = f"{replica} has data that the survivors lack ({comparison.why})"
        if not (target.is_removed or target.follows_earlier_removal):
            raise PreconditionFailed(_question(target, evidence, compared))
        if trial.has_room_to_keep and _has_place(target):
            return _kept(target, evidence)
        evidence += f", and {NO_PLACE}. Make room on it, or abandon this run and decide"
        raise NoProgress(_question(target, evidence, compared))
    if comparison.is_one_history:
        evidence = f"the survivors have all the data of {replica} ({comparison.why})"
        return OldHistory(False, Check.ok(OLD_HISTORY, evidence))
    evidence = f"the survivors are not proved to have all the data of {replica} ({comparison.why})"
    if trial.has_room_to_defragment and _has_place(target):
        return _kept(target, evidence)
    return _deleted(f"{evidence}; {_obstacle(target)}, so the old data is deleted unproved")


def _has_place(target: ReplacementTarget) -> bool:
    return target.joining.workflow_adds_member or target.data_path != "."


def _obstacle(target: ReplacementTarget) -> str:
    if _has_place(target):
        return f"{target.data_volume} has no room for the old data, the new database and its defragmentation"
    return "the image's start script takes any file on this volume for a member's data"


def _kept(target: ReplacementTarget, evidence: str) -> OldHistory:
    kept = f"{evidence}, so the old data is kept in {old_data_on_volume(target, HISTORY)}"
    return OldHistory(True, Check.of(OLD_HISTORY, Verdict.WARN, kept))


def _deleted(evidence: str) -> OldHistory:
    return OldHistory(False, Check.of(OLD_HISTORY, Verdict.WARN, evidence))


def _question(target: ReplacementTarget, evidence: str, compared: Compared) -> Failure:
    """Ask whose data is right. The printed command names this run's procedure, as the default may drain a node."""
    remedy = remedy_to_decide(
        target.user_cluster,
        stateful_set_name(target),
        [target.replica],
        target.survivors[0].pod,
        client_secret=target.client_secret,
        start_options=procedure_of(target).start_options(target),
    )
    sides = f". {compared.own}, and {compared.majority}" if compared.own else ""
    return Failure(cause=f"{evidence}{sides}", remedies=[remedy])

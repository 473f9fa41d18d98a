"""Decides from the comparison of a volume with the survivors whether its data is wiped, kept, or a person's matter."""

from dataclasses import dataclass

from replace_etcd.diagnosis.whose_data import way_to_decide
from replace_etcd.errors import NoProgress, PreconditionFailed
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.pods.wipe import HISTORY, old_data_on_volume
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


def as_chosen(target: ReplacementTarget, trial: VolumeTrial) -> OldHistory:
    """A person has chosen the survivors' data, and was told that the other data is kept only if there is room."""
    evidence = f"the data of {target.source} is chosen over that of {target.replica}"
    return _kept(target, evidence) if _can_keep(target, trial) else _deleted(evidence)


def as_compared(
    target: ReplacementTarget, trial: VolumeTrial, compared: Compared, *, is_readable: bool
) -> OldHistory:
    """Raise `PreconditionFailed` with both choices if a person has to decide; `NoProgress` after a removal."""
    comparison = compared.comparison
    replica = target.replica
    has_more = comparison.has_more(replica)
    if comparison.is_one_history and not has_more:
        evidence = f"the survivors have all the data of {replica} ({comparison.why})"
        return OldHistory(False, Check.of(OLD_HISTORY, Verdict.OK, evidence))
    evidence = f"the data of {replica} cannot be compared with the survivors' data ({comparison.why})"
    if has_more:
        evidence = f"{replica} has data that the survivors lack ({comparison.why})"
    can_roll_back = not (target.is_removed or target.follows_earlier_removal)
    if has_more and can_roll_back:
        raise PreconditionFailed(_question(target, evidence, compared))
    if _can_keep(target, trial):
        return _kept(target, evidence)
    if not is_readable:
        return _deleted(evidence)
    if can_roll_back:
        raise PreconditionFailed(_question(target, f"{evidence}, and {NO_PLACE}", compared))
    evidence += f", and {NO_PLACE}. Make room on it, or abandon this run and decide"
    raise NoProgress(_question(target, evidence, compared))


def _can_keep(target: ReplacementTarget, trial: VolumeTrial) -> bool:
    """A start script takes any file in the data directory for a member's data."""
    return trial.has_room_to_keep and (target.joining.workflow_adds_member or target.data_path != ".")


def _kept(target: ReplacementTarget, evidence: str) -> OldHistory:
    kept = f"{evidence}, so the old data is kept in {old_data_on_volume(target, HISTORY)}"
    return OldHistory(True, Check.of(OLD_HISTORY, Verdict.WARN, kept))


def _deleted(evidence: str) -> OldHistory:
    return OldHistory(False, Check.of(OLD_HISTORY, Verdict.WARN, f"{evidence}; {NO_PLACE}, so it is deleted"))


def _question(target: ReplacementTarget, evidence: str, compared: Compared) -> Failure:
    """The next start keeps this run's procedure, because the default may drain a node."""
    way_out = way_to_decide(
        target.user_cluster,
        stateful_set_name(target),
        [target.replica],
        target.survivors[0].pod,
        client_secret=target.client_secret,
        start_options=procedure_of(target).start_options(target),
    )
    sides = f". {compared.own}, and {compared.majority}" if compared.own else ""
    return Failure(cause=f"{evidence}{sides}", remedies=[way_out])

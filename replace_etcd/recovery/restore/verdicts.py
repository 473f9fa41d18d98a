"""The decisions that the restore's activities make between their reads, in the order of the restore. No I/O.

A `must_…` function returns if the restore may continue, and otherwise raises the error that stops or retries the step.

If the data may still change (`is_provisional`), the examination is repeated after the members have stopped. A restore
`overrides_quorum` if the request has named a source although members serve.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from replace_etcd.diagnosis.advice.unknown_members import AFTER_SILENCE
from replace_etcd.etcd import first_ids
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.histories import EMPTY_REVISION
from replace_etcd.etcd.quorum import quorum
from replace_etcd.models.errors import NoProgress, NotYet, PreconditionFailed
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.recovery import (
    THE_FILE,
    Candidate,
    Loss,
    Reading,
    RecoveryMember,
    RecoveryRequest,
    RecoveryTarget,
)
from replace_etcd.models.remedy import Remedy
from replace_etcd.recovery.answers import with_quorum
from replace_etcd.recovery.etcd_files.replays import DataFiles
from replace_etcd.recovery.restore import ranking
from replace_etcd.recovery.restore.part import Restore, restore_in


@dataclass(frozen=True)
class ExaminedData:
    """The result of an examination of the volumes."""

    candidates: Mapping[str, Candidate]
    """By name, the data that was read."""
    source: Candidate | None
    loss: Loss | None
    serving: Mapping[str, MemberStatus]
    """By pod, the members that still serve after the examination."""


def must_still_serve(serving: Collection[str]) -> None:
    """Retry an examination that has relied on a quorum, if that quorum is gone."""
    if not serving:
        raise NotYet("the members that followed a leader no longer do, so their data has to be opened, too")


def chosen_restore(
    target: RecoveryTarget, request: RecoveryRequest, examined: ExaminedData, *, is_planning: bool
) -> Restore:
    """Return the restore of the examined source, with a candidate and its verdict for every member."""
    source, serving, wanted = examined.source, examined.serving, request.named_source
    unread = {member.pod: _unread(member, keeps_pods=target.keeps_pods) for member in target.members}
    candidates = [
        ranking.with_verdict(candidate, source, is_wanted=bool(wanted))
        for candidate in {**unread, **examined.candidates}.values()
    ]
    # An exclusive volume can be mounted only after its member has stopped.
    is_in_use = any(member.is_exclusive for member in target.members) or (source and source.name in serving)
    may_change = is_in_use or target.renaming  # the members may still get entries from another cluster
    return replace(
        restore_in(target),
        candidates=candidates,
        source=next(
            (candidate for candidate in candidates if source and candidate.name == source.name), None
        ),
        loss=examined.loss,
        serving_revision=max((status.revision for status in serving.values()), default=0),
        overrides_quorum=bool(serving and wanted and not request.unless_quorum),
        is_provisional=bool(is_planning and may_change and wanted != THE_FILE),
        running_pod="",
    )


def _unread(member: RecoveryMember, *, keeps_pods: bool) -> Candidate:
    problem = "it has no pod on a node" if keeps_pods else f"it has no claim {member.volume}"
    if member.volume_problem:
        problem = member.volume_problem
    elif member.is_exclusive:
        problem = "its volume is in use, and is examined once the pod has stopped"
    elif member.lost_node:
        problem = f"its node {member.lost_node.name} is lost"
    return Candidate(name=member.pod, problem=problem)


def pods_without_vote(
    target: RecoveryTarget, unsound: Collection[str], statuses: Mapping[str, MemberStatus]
) -> list[str]:
    """Return the pods that do not count toward a majority with sound data.

    Members that are listed at stale peer URLs do not find each other, whatever their data. A learner's data may be
    sound, but a learner has no vote.
    """
    if target.renaming:
        return target.member_pods
    return [*unsound, *(pod for pod, status in statuses.items() if status.learner)]


def may_be_needless(restore: Restore, without_vote: Collection[str], voters: int) -> bool:
    """Whether members serve, or a majority has sound data, so that a milder action may help."""
    return bool(restore.serving_revision or ranking.sound_majority(restore.candidates, without_vote, voters))


def must_be_as_approved(approved: RecoveryTarget, now: RecoveryTarget, checks: Sequence[Check]) -> None:
    """Raise if the examination after the stop has found a refusal, another unusable volume, or a greater loss."""
    refusals = [check.evidence for check in checks if check.verdict is Verdict.REFUSE]
    refusals += [
        f"{member.pod}: {member.volume_problem}"
        for member in now.members
        if member.needs_volume != approved.member(member.pod).needs_volume
    ]
    loss, approved_loss = restore_in(now).loss, restore_in(approved).loss
    if loss and approved_loss and loss.writes > approved_loss.writes:
        refusals.append(str(loss))
    if refusals:
        cause = "now that the members are stopped, the plan does not hold"
        raise PreconditionFailed(Failure.of(*refusals).prefixed(cause))


def must_have_no_new_quorum(restore: Restore, statuses: Mapping[str, MemberStatus], restored_id: str) -> str:
    """Raise if a quorum has writes that the stop would lose. Otherwise return why the stop is safe.

    Three quorums may be stopped: a quorum that the request overrides, wiped members that served at the plan and still
    have no key, and the restored cluster itself, whose ID is `restored_id`.
    """
    serving = with_quorum(
        {pod: status for pod, status in statuses.items() if status.cluster_id != restored_id}
    )
    planned = {candidate.name for candidate in restore.candidates if candidate.reading is Reading.SERVING}
    newest = max((status.revision for status in serving.values()), default=0)
    if serving and restore.overrides_quorum:
        return f"the quorum in {', '.join(serving)} gives way to the named source"
    if serving and (set(serving) - planned or newest > EMPTY_REVISION):
        raise PreconditionFailed(
            f"etcd has a quorum now, in {', '.join(serving)}, and a restore would lose its writes"
        )
    return "only the wiped members have a quorum" if serving else "no member follows a leader"


def is_given_up(restore: Restore, planned: Candidate) -> bool:
    """Whether the approval sets a member's data aside, whatever that member has written since."""
    return restore.overrides_quorum and planned.reading is Reading.SERVING


def may_have_new_writes(planned: Candidate, files: DataFiles) -> bool:
    """Whether a member's files, whose log has changed since the plan, have to be opened to rule out new writes."""
    if not (files.has_data or files.is_unreadable):  # the log of an empty cluster grows with each election
        return False
    is_same_cluster = planned.cluster_id == files.log.cluster_id != ""
    return not (
        is_same_cluster
        and planned.facts
        and not files.has_writes_after(planned.facts.term, planned.facts.last_index)
    )


def must_not_have_grown(planned: Candidate, files: DataFiles) -> None:
    """Raise if a running member that has not answered has got writes since the plan."""
    if may_have_new_writes(planned, files):
        raise PreconditionFailed(
            f"etcd may be serving: {planned.name} has not answered, but its log has got writes since the plan",
            remedies=[AFTER_SILENCE],
        )


def must_not_be_newer(source: Candidate, planned: Candidate, now: Candidate) -> None:
    """Raise if a member has got writes since the plan, unless a snapshot file replaces its unread or serving data."""
    is_expected = source.reading is Reading.FILE and planned.reading in (Reading.NONE, Reading.SERVING)
    if ranking.is_newer(now, source, planned) and not is_expected:
        raise PreconditionFailed(f"{now.name} has newer data than the plan knew, at revision {now.revision}")


def may_still_roll_back(
    restore: Restore, members: Sequence[RecoveryMember], switched: Collection[str]
) -> bool:
    """Whether no volume has begun to switch, and the source still has its volume."""
    source_pod = restore.source.pod if restore.source else ""
    is_source_lost = any(member.pod == source_pod and member.needs_volume for member in members)
    return not switched and not is_source_lost


def must_have_checked_log(pod: str, checked: str, now: str) -> None:
    """Raise if the fingerprint of a member's log has changed since the check, because etcd may have accepted writes.

    A fingerprint is the checksum of the log's last file. A new `emptyDir` has no log, and so an empty fingerprint.
    """
    if now not in (checked, ""):
        raise NoProgress(
            f"etcd has run in {pod} since its data was checked",
            remedies=[Remedy.of("pause whatever has started etcd")],
        )


def must_have_volumes_for_quorum(voters: int, lost: Sequence[str], record: str) -> None:
    """Raise if the members without a `lost` volume are too few for a quorum. `record` names the record's ConfigMap."""
    if voters - len(lost) < quorum(voters):
        remedy = Remedy.of("bring those volumes back").otherwise(
            f"if they cannot come back, resolve abandon, delete ConfigMap {record}, and recover again"
        )
        raise PreconditionFailed(
            f"the restored cluster has no quorum without the lost volumes of {', '.join(lost)}",
            remedies=[remedy],
        )


def failed_beside_quorum(
    target: RecoveryTarget, statuses: Mapping[str, MemberStatus], lost: Sequence[str]
) -> list[str]:
    """Return the pods that do not serve, if a majority of the restored members does.

    Without that majority, raise `NotYet` if volumes are `lost`. Otherwise return no pod: the verification then waits.
    """
    needed = quorum(target.voters)
    restored = {first_ids.member_id(target, member) for member in target.members}
    serving = with_quorum({pod: status for pod, status in statuses.items() if status.member_id in restored})
    if len(serving) >= needed:
        return [pod for pod in target.member_pods if pod not in serving]
    if lost:
        raise NotYet(
            f"besides {', '.join(lost)}, only {len(serving)} of the {needed} needed members follow a leader"
        )
    return []


def why_no_leader(diagnosis: EtcdDiagnosis) -> Failure:
    """Return the failure with the members' remedies only, because the cluster's remedy would be this recovery."""
    remedies = [
        member.remedy for member in diagnosis.failed if member.remedy and member.cause.cure is Cure.REPAIR
    ]
    return Failure.of(
        "the members do not all follow one leader", Failure(cause=diagnosis.summary, remedies=remedies)
    )


def must_be_the_new_cluster(target: RecoveryTarget, statuses: Mapping[str, MemberStatus]) -> None:
    """Raise unless every pod runs its restored member, at the revision of the restored data or above."""
    restore = restore_in(target)
    for member in target.members:
        status = statuses[member.pod]
        # `snapshot restore` derives these IDs from the peer URLs and the cluster token, so they are known in advance.
        restored = first_ids.cluster_id(target), first_ids.member_id(target, member)
        if (status.cluster_id, status.member_id) != restored:
            raise NoProgress(
                f"{member.pod} is member {status.member_id} of cluster {status.cluster_id}, not the restored member"
            )
        if restore.source and status.revision < max(restore.source.revision, restore.revision_bump):
            raise NoProgress(
                f"{member.pod} is at revision {status.revision}, below that of the restored data"
            )

"""Preflight: confirms that the failed member is silent, and that a replacement cures the cause of its failure."""

from dataclasses import replace

from replace_etcd.diagnosis.advice.outside_template import remedy_to_ask
from replace_etcd.diagnosis.move import is_cured_by_move, with_offer
from replace_etcd.etcd.command_results import CommandOutcome, denial_in
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, Trait
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.preflight.facts import Judged, Manifest, Members, ReplacedMember, Resumption
from replace_etcd.preflight.members.move import has_claim
from replace_etcd.preflight.procedure import PlannedProcedure

SILENT = "the failed member is silent"
NAME = "cause of the failure"
LOGS = "log of the failed member"
READ_LOG = Remedy.of("read the member's log before you start")
KEEPS_DATA = READ_LOG.because("the old data is kept until the new member is a voter")
LOSES_DATA = READ_LOG.because("the member's emptyDir is deleted with the pod").then(
    "copy the files that you need, also before you start"
)
NOT_REACHED = Remedy.of("find out why etcdctl cannot reach the member").then_start_again()
GRANT_LOGS = Remedy.of("grant get on pods/log").otherwise("until that is granted, read the log yourself")


def needs_probe(members: Members, replaced: ReplacedMember, resumption: Resumption) -> bool:
    """Whether a survivor has to probe the failed member, which may be serving although the exec into its pod fails."""
    return not resumption.is_removed and not members.has_answered(replaced.replica)


def check_silence(
    procedure: PlannedProcedure,
    members: Members,
    replaced: ReplacedMember,
    probes: dict[str, CommandOutcome[MemberStatus]],
) -> Judged[Members]:
    """Refuse if the failed member has answered a survivor's probe. Return the members, updated with the probes."""
    replica = replaced.replica

    def with_answer(answer: ClusterHealth) -> Members:
        return replace(procedure.members_of(members.observed.with_answers(answer)), statuses=members.statuses)

    for url, probe in probes.items():
        if probe.error and denial_in(str(probe.error)):
            evidence = f"{url} answers, but denies its status: {probe.error}"
            return Judged(members, [Check.refuse(SILENT, evidence, remedy_to_ask([str(probe.error)]))])
        if probe.value and probe.value.member_id == replaced.member.id:
            remedy = Remedy.of("replace nothing", why="the member has recovered")
            refusal = Check.needless(SILENT, f"{url} answers", remedy)
            return Judged(with_answer(ClusterHealth({replica: probe.value})), [refusal])
        if probe.error and members.cause_of(replica) is Cause.NOT_ASKED:
            members = with_answer(ClusterHealth({}, {replica: probe}))
    evidence = "a probe from a survivor confirms that the failed member does not answer"
    return Judged(members, [Check.ok(SILENT, evidence)])


def check_cause(
    manifest: Manifest,
    members: Members,
    replica: str,
    resumption: Resumption,
    *,
    may_move: bool = False,
    is_named: bool = False,
) -> list[Check]:
    """Refuse if the data may be intact and a new member would fail in the same way. After the removal, only warn.

    A wipe may cure a full volume. That is left to a person, who names the replica (`is_named`).
    """
    failed = members.diagnosis.of(replica)
    if failed is None:
        return []
    if failed.cause is Cause.UNKNOWN_ERROR:
        is_lost = data_ends_with_pod(manifest.pods.get(replica), manifest.container)
        verdict = Check.warn(NAME, str(failed), LOSES_DATA if is_lost else KEEPS_DATA)
    elif failed.cause.cure is Cure.REPLACE:
        verdict = Check.ok(NAME, str(failed))
    elif _is_explained(failed.cause, resumption):
        verdict = Check.ok(NAME, f"{failed}, which is expected during an unfinished replacement")
    elif may_move and is_cured_by_move(members.observed.member(replica), failed.cause):
        verdict = Check.ok(NAME, f"{failed}, so the member needs a new volume")
    elif is_named and failed.cause is Cause.VOLUME_FULL and has_claim(manifest, replica):
        verdict = Check.ok(NAME, f"{failed}; the room after the wipe is measured before the removal")
    else:
        which = {"user_cluster": manifest.namespace}
        remedy = with_offer(failed.remedy or NOT_REACHED, members.observed, members.diagnosis, which)
        verdict = resumption.refuse_unless_removed(NAME, str(failed), remedy)
    if resumption.is_removed:
        return [verdict]
    # The permissions check already reports a missing permission to read logs.
    return [
        verdict,
        *warn_of_unread_logs([each for each in members.observed.members if not each.logs.is_forbidden]),
    ]


def diagnosis_for_plan(diagnosis: EtcdDiagnosis, replica: str, resumption: Resumption) -> EtcdDiagnosis:
    """Return the diagnosis that the plan shows: an unfinished replacement is cured by its resumption."""
    failed = diagnosis.of(replica)
    if failed is None or failed.cause.cure is Cure.REPLACE:
        return diagnosis
    if not (_is_explained(failed.cause, resumption) or resumption.is_removed):
        return diagnosis
    summary = (
        f"The replacement of {replica} is not finished, and {failed}. A new run resumes the replacement."
    )
    return diagnosis.with_summary(summary, cure=Cure.REPLACE, next=None)


def diagnosis_for_move(diagnosis: EtcdDiagnosis, replica: str) -> EtcdDiagnosis:
    """Return the diagnosis that the plan of a move shows, without advice to repair or to change nothing."""
    failed = diagnosis.of(replica)
    if failed and failed.cause.cure is Cure.REPLACE:
        return diagnosis
    doubts = [f"{each.pod} {each.finding}." for each in diagnosis.doubts]
    state = [f"{failed}."] if failed else doubts or [diagnosis.summary]
    summary = " ".join([*state, f"{replica} moves to a new volume, as requested."])
    return diagnosis.with_summary(summary, cure=Cure.REPLACE, remedy=None, next=None)


def _is_explained(cause: Cause, resumption: Resumption) -> bool:
    """Whether the unfinished replacement has itself produced this cause, such as by stopping the pod."""
    return resumption.resume is not None and cause.has(Trait.OF_REPLACEMENT)


def warn_of_unread_logs(members: list[MemberEvidence]) -> list[Check]:
    """Warn about each member that was diagnosed without its log, and name the permission if that is what is missing."""
    checks = []
    for member in members:
        has_node = member.node is None or member.node.is_ready
        if member.logs.unread and has_node and not (member.status and member.status.is_healthy_voter):
            remedy = GRANT_LOGS if member.logs.is_forbidden else "read the log yourself"
            evidence = f"{member.name} is diagnosed without its log: {member.logs.unread}"
            checks.append(Check.warn(LOGS, evidence, remedy))
    return checks

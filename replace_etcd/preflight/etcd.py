"""Preflight: checks that a majority of the members serves, and says how long an observation may wait for that."""

from dataclasses import replace

from replace_etcd.diagnosis.advice.outside_template import remedy_to_ask, remedy_to_create
from replace_etcd.diagnosis.advice.unknown_members import remedy_for_unknown
from replace_etcd.diagnosis.evidence.case import Case
from replace_etcd.diagnosis.evidence.member_state import states_in, unknown_among
from replace_etcd.diagnosis.evidence.unfinished_run import held_back_by_replacement
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.repair.membership import after_pods_left
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.models.errors import CommandFailed
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis
from replace_etcd.models.large_database import usual_seconds
from replace_etcd.models.plan import Check, introduced
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.observation.observe import WaitLimits
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.facts import Members, Unfinished
from replace_etcd.preflight.members.cause import NAME as CAUSE
from replace_etcd.preflight.members.failed_member import describe_members
from replace_etcd.runs.situations import remedy_to_diagnose

ACCESS = "access to etcd"
AFTER_DEFRAGMENTATION = Remedy.of("wait until the defragmentation has finished").otherwise(
    "if no defragmentation is running, check the member's disk"
)
TOO_SLOW = Remedy.of(
    "check the load and the disks of the members' nodes",
    why="the members answer too slowly, but may still have a quorum",
)


def what_to_await(observed: Observation, limits: WaitLimits, *, is_resumed: bool) -> tuple[float, str]:
    """Return for how many seconds to keep observing, and the event to wait for; 0 if the diagnosis is final.

    A resumed run does not wait for the failed replica, because the replacement itself stopped or started its pod.
    """
    diagnosis = diagnose(observed)
    if observed.locked:
        locked = f"{', '.join(observed.locked)}, whose database a defragmentation has locked"
        waits = [(limits.defragmentation, locked)]
    elif not observed.has_majority:
        may_answer = any(each.is_running and each.answer and not each.status for each in observed.members)
        is_denied = observed.health.denied and diagnosis.cure is Cure.UNKNOWN
        seconds = limits.start if may_answer else limits.election
        is_hopeless = is_denied or (not may_answer and held_back_by_replacement(observed))
        waits = [] if is_hopeless else [(seconds, "a majority that follows one leader")]
    elif replace(observed.health, statuses=observed.following).leader is None:
        waits = [(limits.election, "an election")]
    else:
        failed = [] if is_resumed else diagnosis.failed
        waits = [(_until_conclusive(one, observed, limits), f"a change: {one}") for one in failed]
    return max(waits, default=(0.0, ""))


def _until_conclusive(failed: MemberDiagnosis, observed: Observation, limits: WaitLimits) -> float:
    """Return for how many seconds the diagnosis of one member may still change by itself."""
    member = observed.member(failed.pod)
    case = Case(member, observed.now)
    size = observed.health.database_size
    # Do not wait if the member needs longer to open its damaged database than the wait would last.
    if case.is_opening_damaged_data and usual_seconds(size) - case.seconds_running > limits.start:
        return 0.0
    # A member is not replaced for the error of its previous run while the present run may still succeed.
    if failed.cause.cure is Cure.WAIT or (
        case.is_between_crashes and (failed.is_symptom or failed.cause.cure is Cure.REPLACE)
    ):
        return limits.start
    # A leader that has just been cut off reports itself as the leader until its election timeout expires.
    may_step_down = member.status is not None and failed.cause in (Cause.OTHER_CLUSTER, Cause.NEWER_DATA)
    if member.is_running and failed.cause.cure is Cure.REPAIR and not may_step_down:
        return limits.election
    # These causes are inferred from missing log lines, which a container that has just started may still write.
    may_log_more = failed.cause in (Cause.CONTAINER, Cause.UNKNOWN_ERROR)
    return limits.election / 3 if may_step_down or may_log_more else 0.0


def check_defragmentation(observed: Observation) -> Check:
    """Refuse while a member's database is locked, because that member only appears to have failed."""
    if not observed.locked:
        return Check.ok("defragmentation", "no member is defragmenting")
    evidence = (
        f"{', '.join(observed.locked)} answers `member list` but not `endpoint status`: its database is locked,"
        " as during a defragmentation"
    )
    return Check.refuse("defragmentation", evidence, AFTER_DEFRAGMENTATION)


def refuse_needed_learner_pod(observed: Observation) -> Check | None:
    """Refuse if the quorum needs a voter in a learner Pod, because the hand-over stops that voter for some seconds."""
    if not observed.has_majority or observed.without_learner_pods().has_majority:
        return None
    failed = diagnose(observed).failed
    pods = ", ".join(observed.learner_pods.values())
    evidence = f"etcd has a quorum only with the new voter in Pod {pods}, which the hand-over would stop"
    remedy = Remedy.of(f"keep that Pod, and bring {' and '.join(member.pod for member in failed)} back")
    return Check.refuse("hand-over", [evidence, *map(str, failed)], remedy.then_start_again())


def refuse_for_whole_etcd(members: Members, diagnosis: EtcdDiagnosis) -> Check:
    """Return the refusal for a cause that lies in no single member."""
    return Check.refuse(CAUSE, diagnosis.summary, members.advice)


def refuse_without_majority(members: Members, diagnosis: EtcdDiagnosis) -> Check:
    """Return the refusal. It reports a lost quorum only if the members were asked, and have not answered."""
    observed = members.observed
    health = observed.health
    evidence = f"{len(health.statuses)} of {observed.voters} members answer"
    if diagnosis.cure is Cure.REPAIR or diagnosis.root_cause:
        return refuse_for_whole_etcd(members, diagnosis)
    if diagnosis.cure is Cure.RESTORE and len(health.statuses) >= observed.quorum:
        return Check.refuse("leader", _without_leader(observed), members.advice)
    if diagnosis.cure is Cure.RESTORE:
        silent = {pod: each for pod, each in health.silent.items() if not each.is_denied}
        down = replace(health, silent=silent)
        evidence = f"{len(health.statuses) + len(health.denied)} of {observed.voters} members answer"
        statements = [
            f"{evidence}, so the quorum is lost",
            f"no answer from {down.why_silent or 'the missing pods'}",
        ]
        return Check.refuse("exactly one failed member", statements, members.advice)
    if unknown := unknown_among(states_in(observed)):
        said = list(dict.fromkeys(state.said for state in unknown.values()))
        reasons = introduced(f"{', '.join(unknown)} could not be asked", said)
        return Check.refuse(ACCESS, [evidence, *reasons], remedy_for_unknown(unknown))
    evidence += f" and follow {health.followed}, which gives no status: {health.why_silent}"
    return Check.refuse(ACCESS, evidence, TOO_SLOW)


def _without_leader(observed: Observation) -> str:
    return (
        f"{len(observed.statuses)} of {observed.voters} members answer and follow {observed.health.followed}, so the"
        " member list cannot be read; either the leader election is failing, or an added member has not started and"
        " counts toward the quorum"
    )


def check_access(access: EtcdctlAccess | None) -> list[Check]:
    """Report the options with which `etcdctl` has reached the members."""
    if access is None:
        return []
    files = "without TLS" if access.endpoint.startswith("http://") else access.cert
    if access.skips_verification:
        files = "with a server certificate that cannot be verified (--auto-tls)"
    cleared = f"; variables unset: {', '.join(access.clear)}" if access.clear else ""
    endpoint = "each pod's ETCDCTL_ENDPOINTS" if access.has_fixed_endpoint else access.endpoint
    return [Check.ok(ACCESS, f"etcdctl at {endpoint}, {files}{cleared}")]


def refuse_unusable_list(members: Members) -> Check | None:
    """Refuse unless the member list was read and every member has a pod. Raise any unexpected error of that read."""
    observed = members.observed
    error = observed.majority.why_no_members
    if isinstance(error, CommandFailed) and denial_in(str(error)):
        return Check.refuse("authentication", str(error), remedy_to_ask([str(error)]))
    if isinstance(error, CommandFailed) and ClusterHealth(members.statuses).leader is None:
        # Listing the members needs a quorum.
        return Check.refuse("leader", _without_leader(observed), remedy_to_diagnose(observed.namespace))
    if error:
        raise error
    if observed.members_without_pod:
        return Check.refuse("every member has a pod", *after_pods_left(observed))
    return None


def check_member_list(members: Members) -> Check:
    """Check that all voters have the same member list."""
    remedy = "wait until all survivors report the same member list"
    return Check.require(
        "member list", members.observed.majority.is_agreed, describe_members(members.listed), remedy
    )


def refuse_missing_pods(observed: Observation, diagnosis: EtcdDiagnosis) -> Check | None:
    """Refuse if a replica has no pod: a member must not be removed while its pod is missing."""
    missing = [each.name for each in observed.members if each.pod is None]
    if not missing:
        return None
    evidence = [str(diagnosis.of(pod)) for pod in missing]
    remedy = remedy_to_create(observed.namespace, missing[0]).then_start_again()
    return Check.refuse("every replica has a pod", evidence, remedy)


def check_problem_of_cluster(
    members: Members, diagnosis: EtcdDiagnosis, unfinished: Unfinished
) -> list[Check]:
    """Refuse if the cluster has a problem although no member has failed, such as a NOSPACE alarm."""
    if diagnosis.remedy and not diagnosis.failed and unfinished.record is None:
        return [Check.refuse(CAUSE, diagnosis.summary, members.advice)]
    return []

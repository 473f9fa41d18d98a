"""Preflight: checks that the survivors keep the quorum without the failed member, and that they have the same data."""

from collections.abc import Collection

from replace_etcd.diagnosis.judge import NO_QUORUM, WHOSE_DATA
from replace_etcd.diagnosis.remedies import ASK_FOR_SECRET
from replace_etcd.errors import CommandFailed, NotYet
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.command_results import denial_in, error_message
from replace_etcd.etcd.etcdctl import (
    CORRUPT,
    NEWEST_TESTED,
    USER_LIST,
    Alarm,
    MemberStatus,
    is_newer_than_tested,
    known_to_corrupt,
)
from replace_etcd.etcd.health import CLOSE_RAFT_INDEXES, ClusterHealth
from replace_etcd.etcd.keyspace import difference_of, read_hashes
from replace_etcd.etcd.quorum import quorum, tolerance_while_replacing
from replace_etcd.models.plan import Findings
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.credentials.root_identity import plan_client_pod
from replace_etcd.preflight.members.membership import command_for_people
from replace_etcd.preflight.state import PreflightState
from replace_etcd.snapshot.on_worker import worker_side

NO_ANSWER = "find out why these members report their status but fail this command, then start again"


async def check_survivors(state: PreflightState) -> None:
    """Run the checks of this module. As a trial, the survivors are asked what the observation has not settled."""
    first, etcd = state.survivors[0].pod, EtcdClient(state.tools)
    alarms = state.observed.majority.alarms if state.observed else None
    check_statuses(state)
    check_alarms(state, await etcd.alarms_by(state, first) if alarms is None else alarms)
    if not warn_of_etcd_version(state.statuses.values(), state.findings):
        versions = sorted({status.version for status in state.statuses.values()})
        state.findings.ok("version", f"etcd {', '.join(versions)}")
    if await may_administer(state, etcd, first):
        await check_hashes(state, etcd)
    check_snapshot(state)


def check_statuses(state: PreflightState) -> None:
    """Check the survivors for learners, a common leader, a common cluster ID, the quorum, and close Raft indexes."""
    judge, members = state.findings.judge, state.members
    answering = ClusterHealth(state.statuses)
    survivors = ClusterHealth({each.pod: state.statuses[each.pod] for each in state.survivors})
    own = (state.failed_member.id, state.added_member_id)
    learners = [member.id for member in members if member.learner and member.id not in own]
    said = f"learners: {', '.join(learners) or 'none'}"
    commands = [command_for_people(state, ["member", "remove", each]) for each in learners]
    way_out: WayOut | str = WayOut(
        sentence="promote the learner at the leader, or remove it", commands=commands
    )
    judge("no learner", not learners, said, way_out)
    said = f"leader: {survivors.followed}"
    is_led = answering.leader is not None or (
        state.is_proved_wrong and survivors.followed == state.failed_member.id
    )
    judge("leader", is_led, said, "wait for an election, then start again")
    said = f"cluster ids: {', '.join(survivors.clusters)}"
    way_out = "the survivors belong to different etcd clusters"
    judge("one cluster", len(survivors.clusters) == 1, said, way_out)
    _check_quorum(state)
    distance = survivors.raft_distance
    way_out = "wait until the slow survivor has caught up"
    judge("raft indexes", distance <= CLOSE_RAFT_INDEXES, f"raft indexes are {distance} apart", way_out)


def _check_quorum(state: PreflightState) -> None:
    voters, healthy = state.voters, len(state.survivors)
    version = next(iter(state.statuses.values())).version
    spare = tolerance_while_replacing(voters, healthy, learner=state.joins_as_learner(version))
    margin = "one more failure would lose the quorum"
    if spare > 0:
        margin = f"{spare} more may fail during the replacement"
    evidence = f"{healthy} of {voters} voters are healthy, and {quorum(voters)} are a quorum; {margin}"
    state.findings.judge("quorum", spare >= 0, evidence, f"{NO_QUORUM}; bring a failed member back first")


def check_alarms(state: PreflightState, alarms: list[Alarm]) -> None:
    """Refuse if an alarm is active, unless it belongs to the failed member and is disarmed after the removal."""
    theirs = [alarm for alarm in alarms if _is_of_failed_member(state, alarm)]
    others = [str(alarm) for alarm in alarms if alarm not in theirs]
    if theirs:
        evidence = f"the failed member has raised {theirs[0].alarm}; it is disarmed after the removal"
        state.findings.warn("alarm of the failed member", evidence)
        if state.resume is not None and state.is_removed:
            state.resume = state.resume.model_copy(update={"alarm_stands": True})
    way_out: WayOut | str = "fix the cause of the alarm, and disarm the alarm first"
    if state.diagnosis and state.diagnosis.problem:
        way_out = state.advice
    evidence = ", ".join(others) or "the survivors have no active alarm"
    state.findings.judge("no alarm", not others, evidence, way_out)


def _is_of_failed_member(state: PreflightState, alarm: Alarm) -> bool:
    """Whether the alarm belongs to the failed member.

    In a resumed replacement that member may be removed and its ID unknown. An alarm whose member ID is no longer in the
    member list then counts as the failed member's.
    """
    if state.is_removed:
        listed = {member.id for member in state.members}
        return alarm.goes_with_failed_member(listed, is_proved_wrong=state.is_proved_wrong)
    survivors = {survivor.member_id for survivor in state.survivors}
    is_known = alarm.member_id == state.failed_member.id or state.resume is not None or alarm.alarm == CORRUPT
    return is_known and alarm.goes_with_failed_member(survivors, is_proved_wrong=state.is_proved_wrong)


async def may_administer(state: PreflightState, survivors: EtcdClient, pod: str) -> bool:
    """A trial: return whether the preflight's etcdctl may administer etcd; if not, plan a client Pod or refuse.

    With authentication on, only root can remove, add and hash members. `user list` is the test on 3.4 to 3.7: it needs
    the same permission, and changes nothing. (`auth status` is newer, and only root may call it.)
    """
    answer = await survivors.ask(state, pod, USER_LIST)
    said = error_message(answer.stderr)
    if answer.exit_code == 0:
        evidence = "etcdctl may administer etcd: authentication is off, or etcdctl has root's certificate or password"
        if state.trial_client:
            evidence = (
                f"authentication is on: a client Pod with Secret {state.client_secret} may administer etcd"
            )
        state.findings.ok("authentication", evidence)
        return True
    if not denial_in(said):
        evidence = f"could not determine whether etcdctl may administer etcd: {said}"
        state.findings.refuse("authentication", evidence, NO_ANSWER)
    elif state.trial_client:
        evidence = f"Secret {state.client_secret} does not let etcdctl administer etcd: {said}"
        state.findings.refuse("authentication", evidence, ASK_FOR_SECRET)
    elif way_out := plan_client_pod(state):
        evidence = f"etcdctl in the etcd pods may not administer etcd: {said}"
        state.findings.refuse("authentication", evidence, f"authentication is on: {way_out}")
    return False


async def check_hashes(state: PreflightState, survivors: EtcdClient) -> None:
    """Refuse unless all survivors have the same `hashkv`, because the new member could copy corrupt data."""
    way_out, pods = WHOSE_DATA, [survivor.pod for survivor in state.survivors]
    known = (state.observed.majority.hashes if state.observed else None) or {}
    try:
        hashes = known if set(pods) <= set(known) else await read_hashes(survivors, state, pods)
        wrong = difference_of({pod: hashes[pod] for pod in pods})
    except (NotYet, CommandFailed) as error:
        wrong, way_out = str(error), "wait until the survivors are less busy, then start again"
    state.findings.judge("hashkv", not wrong, wrong or "all survivors have the same data hash", way_out)


def check_snapshot(state: PreflightState) -> None:
    """Check that the worker has a directory with room for the snapshot. The utility Pod's space is checked later."""
    settings, findings = state.tools.settings, state.findings
    if settings.snapshot_dir is None:
        evidence = "no snapshot will be taken: REPLACE_ETCD_SNAPSHOT_DIR is not set"
        way_out = "set REPLACE_ETCD_SNAPSHOT_DIR to a directory with room for the database, or take a snapshot by hand"
        report = findings.refuse if state.request.require_snapshot else findings.warn
        report("snapshot", evidence, way_out)
        return
    size = ClusterHealth(state.statuses).database_size
    problem, _, way_out = worker_side(settings, size).rpartition(": ")
    evidence = problem or f"a snapshot of {size / 2**20:.1f} MiB fits into {settings.snapshot_dir}"
    findings.judge("snapshot", not problem, evidence, f"{way_out}, then start again")


def warn_of_etcd_version(statuses: Collection[MemberStatus], findings: Findings) -> bool:
    """Warn of a release that corrupts data when killed, or is newer than those tested; return whether there is one."""
    versions = sorted({status.version for status in statuses})
    corrupting = ", ".join(filter(known_to_corrupt, versions))
    untested = ", ".join(filter(is_newer_than_tested, versions))
    if corrupting:
        evidence = f"etcd {corrupting} is known to corrupt data when killed"
        findings.warn("version", evidence, "upgrade etcd after the replacement")
    if untested:
        tested = ".".join(map(str, NEWEST_TESTED))
        evidence = (
            f"etcd {untested} is newer than {tested}, the newest release that replace-etcd was tested with"
        )
        way_out = "upgrade replace-etcd, or read etcd's changelog for changes to membership and to etcdctl"
        findings.warn("version", evidence, way_out)
    return bool(corrupting or untested)

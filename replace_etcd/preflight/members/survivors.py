"""Preflight: checks that the survivors keep the quorum without the failed member, and that they have the same data."""

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from replace_etcd.diagnosis.advice.combined import NO_QUORUM
from replace_etcd.diagnosis.causes.etcd_signs import WHOSE_DATA
from replace_etcd.etcd.etcdctl import (
    CORRUPT,
    NEWEST_TESTED,
    Alarm,
    MemberStatus,
    is_newer_than_tested,
    known_to_corrupt,
)
from replace_etcd.etcd.health import CLOSE_RAFT_INDEXES, ClusterHealth
from replace_etcd.etcd.quorum import quorum, tolerance_while_replacing
from replace_etcd.models.failure import Failure
from replace_etcd.models.hashes import DataComparison
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.plan import SNAPSHOT, Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.facts import Judged, Members, ReplacedMember, Resumption
from replace_etcd.preflight.members.old_data import is_proved_wrong


def check_statuses(members: Members, replaced: ReplacedMember, resumption: Resumption) -> list[Check]:
    """Check the survivors for learners, a common leader, and a common cluster ID."""
    own = (replaced.member.id, resumption.added_member_id)
    learners = [member.id for member in members.listed if member.learner and member.id not in own]
    removals = [members.command_for_people(["member", "remove", each]) for each in learners]
    remedy = Remedy.of("promote the learner at the leader, or remove it", *removals)
    no_learner = Check.require(
        "no learner", not learners, f"learners: {', '.join(learners) or 'none'}", remedy
    )

    survivors = _health_of_survivors(members, replaced)
    may_lead = replaced.serves or is_proved_wrong(members, replaced, resumption)
    is_led = ClusterHealth(members.statuses).leader is not None or (
        may_lead and survivors.followed == replaced.member.id
    )
    leader = Check.require(
        "leader",
        is_led,
        f"leader: {survivors.followed}",
        Remedy.of("wait for an election").then_start_again(),
    )

    evidence = f"cluster ids: {', '.join(survivors.clusters)}"
    find_out = Remedy.of(
        "find out which cluster has the right data", why="the survivors belong to different etcd clusters"
    )
    return [
        no_learner,
        leader,
        Check.require("one cluster", len(survivors.clusters) == 1, evidence, find_out),
    ]


def check_quorum(voters: int, healthy: int, *, joins_as_learner: bool) -> Check:
    """Check that the healthy voters are a quorum at every step of the replacement."""
    spare = tolerance_while_replacing(voters, healthy, learner=joins_as_learner)
    margin = "one more failure would lose the quorum"
    if spare > 0:
        margin = f"{spare} more may fail during the replacement"
    evidence = f"{healthy} of {voters} voters are healthy, and {quorum(voters)} are a quorum; {margin}"
    remedy = Remedy.of("bring a failed member back first", why=NO_QUORUM)
    return Check.require("quorum", spare >= 0, evidence, remedy)


def check_raft_indexes(members: Members, replaced: ReplacedMember) -> Check:
    """Check that no survivor is far behind the others."""
    distance = _health_of_survivors(members, replaced).raft_distance
    remedy = "wait until the slow survivor has caught up"
    return Check.require(
        "raft indexes", distance <= CLOSE_RAFT_INDEXES, f"raft indexes are {distance} apart", remedy
    )


def _health_of_survivors(members: Members, replaced: ReplacedMember) -> ClusterHealth:
    return ClusterHealth({survivor.pod: members.statuses[survivor.pod] for survivor in replaced.survivors})


def check_alarms(
    alarms: list[Alarm], members: Members, replaced: ReplacedMember, resumption: Resumption
) -> Judged[bool]:
    """Refuse an alarm of a survivor. Return whether the failed member has an alarm, which the run disarms."""
    own = [alarm for alarm in alarms if _is_of_failed_member(alarm, members, replaced, resumption)]
    others = [str(alarm) for alarm in alarms if alarm not in own]
    checks = []
    if own:
        evidence = f"the failed member has raised {own[0].alarm}; it is disarmed after the removal"
        checks.append(Check.warn("alarm of the failed member", evidence))
    remedy = (
        members.advice
        if members.diagnosis.cluster_cause
        else Remedy.of("fix the cause of the alarm").then("disarm the alarm")
    )
    evidence = ", ".join(others) or "the survivors have no active alarm"
    return Judged(bool(own), [*checks, Check.require("no alarm", not others, evidence, remedy)])


def with_standing_alarm(resumption: Resumption) -> Resumption:
    """Note in the resumption that an alarm of the removed member is still active; no change before the removal."""
    if resumption.resume is None or not resumption.is_removed:
        return resumption
    return replace(resumption, resume=resumption.resume.model_copy(update={"alarm_stands": True}))


def _is_of_failed_member(
    alarm: Alarm, members: Members, replaced: ReplacedMember, resumption: Resumption
) -> bool:
    """Whether the alarm belongs to the failed member.

    In a resumed replacement that member may be removed and its ID unknown. An alarm whose member ID is no longer in the
    member list then counts as the failed member's.
    """
    is_wrong = is_proved_wrong(members, replaced, resumption)
    if resumption.is_removed:
        return alarm.goes_with_failed_member(
            {member.id for member in members.listed}, is_proved_wrong=is_wrong
        )
    survivors = {survivor.member_id for survivor in replaced.survivors}
    is_known = (
        alarm.member_id == replaced.member.id or resumption.resume is not None or alarm.alarm == CORRUPT
    )
    return is_known and alarm.goes_with_failed_member(survivors, is_proved_wrong=is_wrong)


def check_data(compared: DataComparison | Unread) -> Check:
    """Refuse if the survivors' data differs, because the new member could copy corrupt data."""
    if isinstance(compared, Unread):
        return Check.refuse(
            "hashkv", compared.why, Remedy.of("wait until the survivors are less busy").then_start_again()
        )
    if compared.difference:
        return Check.refuse("hashkv", str(compared.difference), WHOSE_DATA)
    if compared.hashes:
        return Check.ok("hashkv", "all survivors have the same data hash")
    sampled = f"a hash would block etcd's clients; the survivors are {compared.agreement}"
    return Check.warn("hashkv", [sampled, "the run compares all their data before it deletes the old data"])


def check_snapshot(
    directory: Path | None, size: int, obstacle: Failure | None, *, is_required: bool
) -> Check:
    """Check that the worker has a directory with room for the snapshot. The utility Pod's space is checked later."""
    if directory is None:
        evidence = "no snapshot will be taken: REPLACE_ETCD_SNAPSHOT_DIR is not set"
        remedy = "set REPLACE_ETCD_SNAPSHOT_DIR to a directory with room for the database, or take a snapshot by hand"
        return Check.of(SNAPSHOT, Verdict.REFUSE if is_required else Verdict.WARN, evidence, remedy)
    if obstacle:
        return Check.refuse(SNAPSHOT, obstacle.statements, obstacle.remedies[0].then_start_again())
    return Check.ok(SNAPSHOT, f"a snapshot of {size_in_words(size)} fits into {directory}")


def check_etcd_version(statuses: Collection[MemberStatus]) -> list[Check]:
    """Report the members' releases."""
    versions = sorted({status.version for status in statuses})
    return warn_of_etcd_version(statuses) or [Check.ok("version", f"etcd {', '.join(versions)}")]


def warn_of_etcd_version(statuses: Collection[MemberStatus]) -> list[Check]:
    """Warn of a release that corrupts data when killed, or is newer than those tested."""
    versions = sorted({status.version for status in statuses})
    checks = []
    if corrupting := ", ".join(filter(known_to_corrupt, versions)):
        evidence = f"etcd {corrupting} is known to corrupt data when killed"
        checks.append(Check.warn("version", evidence, "upgrade etcd after the replacement"))
    if untested := ", ".join(filter(is_newer_than_tested, versions)):
        tested = ".".join(map(str, NEWEST_TESTED))
        evidence = (
            f"etcd {untested} is newer than {tested}, the newest release that replace-etcd was tested with"
        )
        remedy = "upgrade replace-etcd, or read etcd's changelog for changes to membership and to etcdctl"
        checks.append(Check.warn("version", evidence, remedy))
    return checks

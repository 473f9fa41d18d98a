"""The one reading of an etcd cluster's health: what its members answered, and what follows from that.

Preflight, re-check, restart, verification and `doctor` all judge by it, so that no two of them disagree; a survey
judges the single members that it asks by their status, too. A question costs an exec, which takes CPU from a member
that serves: `read_statuses` asks for the statuses alone, `read_health` for all.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeVar

from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.command_results import CommandOutcome, answer_of
from replace_etcd.etcd.etcdctl import (
    ALARM_LIST,
    ENDPOINT_STATUS,
    MEMBER_LIST,
    NOBODY,
    Alarm,
    MemberStatus,
)
from replace_etcd.etcd.keyspace import NEWEST_HASH, hash_difference, hash_like
from replace_etcd.models.plan import Member, ReplacementTarget
from replace_etcd.runtime.gather import gather

CLOSE_RAFT_INDEXES = 5000
"""As far as a survivor may lag: etcd keeps that many entries for slow followers."""
T = TypeVar("T")


@dataclass(frozen=True)
class ClusterHealth:
    """What the members of one cluster answered at one moment, each in its own pod."""

    statuses: dict[str, MemberStatus]
    """By pod, of each member that answered."""
    silent: dict[str, CommandOutcome[MemberStatus]] = field(default_factory=dict)
    """By pod, why there is no status, in the words of the tool that was asked."""
    members: list[Member] | None = None
    """The list on which all agree that were asked for it; None where that is not known."""
    alarms: list[Alarm] | None = None
    """None where that is not known."""
    difference: str = ""
    """How the keys and values of the members differ."""
    unanswered: list[str] = field(default_factory=list)
    """Why something else than a status is not known, in the words of the tool that was asked."""

    @property
    def leader(self) -> str | None:
        """The id of the member that all who answer follow, and that answers itself; None during an election."""
        followed = {status.leader_id for status in self.statuses.values()}
        answering = {status.member_id for status in self.statuses.values()}
        return followed.pop() if len(followed) == 1 and followed <= answering else None

    @property
    def followed(self) -> str:
        """The ids that the members name as their leader, for people."""
        followed = sorted({status.leader_id for status in self.statuses.values()})
        return ", ".join("nobody" if leader == NOBODY else leader for leader in followed)

    @property
    def clusters(self) -> list[str]:
        """The ids of the clusters to which the members belong: more than one where somebody began a second cluster."""
        return sorted({status.cluster_id for status in self.statuses.values()})

    @property
    def versions(self) -> list[str]:
        """The releases of etcd that the members run."""
        return sorted({status.version for status in self.statuses.values()})

    @property
    def raft_distance(self) -> int:
        """How far the slowest member is behind the fastest, in raft entries."""
        indexes = [status.raft_index for status in self.statuses.values()]
        return max(indexes, default=0) - min(indexes, default=0)

    @property
    def database_size(self) -> int:
        """The size of the largest database, in bytes."""
        return max((status.db_size for status in self.statuses.values()), default=0)

    @property
    def why_silent(self) -> str:
        """The pods without a status, each with the last line of what the tool said."""
        return ", ".join(f"{pod} ({answer.words})" for pod, answer in self.silent.items())

    @property
    def healthy_voters(self) -> dict[str, MemberStatus]:
        """By pod, the members that vote, follow a leader and report no error."""
        return {pod: status for pod, status in self.statuses.items() if status.is_healthy_voter}

    @property
    def not_healthy(self) -> dict[str, str]:
        """By pod, why a member is no healthy voter, in the words of the tool that was asked if it gave no status."""
        troubles = {pod: status.why_not_healthy for pod, status in self.statuses.items()}
        troubles |= {pod: answer.words for pod, answer in self.silent.items()}
        return {pod: why for pod, why in troubles.items() if why}


def unplanned_members(health: ClusterHealth, target: ReplacementTarget) -> list[str]:
    """The survivors whose pods answer as another member than that of the plan."""
    return [
        f"survivor {survivor.pod} is member {status.member_id}, not {survivor.member_id}"
        for survivor in target.survivors
        if (status := health.statuses.get(survivor.pod)) and status.member_id != survivor.member_id
    ]


async def read_statuses(
    etcd: EtcdClient, place: Place, pods: Collection[str], *, seconds: float | None = None, tries: int = 1
) -> ClusterHealth:
    """Ask every pod's own member for its status, all at once."""

    async def ask(pod: str) -> CommandOutcome[MemberStatus]:
        return await answer_of(partial(etcd.status, place, pod, seconds=seconds), tries=tries)

    answers = dict(zip(pods, await gather(*(ask(pod) for pod in pods)), strict=True))
    return ClusterHealth(
        statuses={pod: answer.value for pod, answer in answers.items() if answer.value is not None},
        silent={pod: answer for pod, answer in answers.items() if answer.value is None},
    )


async def having_asked_and_hashed(
    etcd: EtcdClient, place: Place, questions: Mapping[str, Sequence[list[str]]]
) -> EtcdClient:
    """Ask each pod its questions and for its hash, by one exec; return a client that knows the answers.

    The first pod is asked before the others, whose hash has to be that of its revision.
    """
    first, *others = questions
    etcd = await etcd.having_asked(place, {first: [*questions[first], NEWEST_HASH]})
    newest = etcd.known_answer(first, NEWEST_HASH)
    hashes = [hash_like(newest)] if newest else []
    return await etcd.having_asked(place, {pod: [*questions[pod], *hashes] for pod in others})


async def read_health(
    etcd: EtcdClient, place: Place, pods: Sequence[str], *, listed_by: Sequence[str]
) -> ClusterHealth:
    """Ask for everything: statuses, hashes, alarms, and the member list of the pods in `listed_by`.

    What could not be answered is part of the reading. Hashes are compared only where every member gives its status: a
    silent one would be asked for half a minute.
    """
    questions = {pod: [ENDPOINT_STATUS, *([MEMBER_LIST] if pod in listed_by else [])] for pod in pods}
    questions[pods[0]].append(ALARM_LIST)
    etcd = await having_asked_and_hashed(etcd, place, questions)
    unanswered: list[str] = []

    async def answer(ask: Callable[[], Awaitable[T]]) -> T | None:
        answered = await answer_of(ask)
        if answered.error is not None:
            unanswered.append(answered.words)
        return answered.value

    async def by_status() -> ClusterHealth:
        health = await read_statuses(etcd, place, pods)
        alarms_by = next(iter(health.statuses), pods[0])

        async def compare() -> str:
            return "" if health.silent else await hash_difference(etcd, place, pods)

        difference, alarms = await gather(answer(compare), answer(partial(etcd.alarms_by, place, alarms_by)))
        return replace(health, difference=difference or "", alarms=alarms)

    health, members = await gather(by_status(), answer(partial(etcd.agreed_members, place, listed_by)))
    return replace(health, members=members, unanswered=unanswered)

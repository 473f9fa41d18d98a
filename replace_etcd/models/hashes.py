"""The hashes of the members' data, and for how long one comparison of them stands. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass

from replace_etcd.models import Message


class HashKv(Message):
    """The hash of a member's keyspace; comparable only at one revision and one compact revision."""

    hash: int
    compact_revision: int
    revision: int = 0


@dataclass(frozen=True)
class Circumstances:
    """What is cheap to ask about an etcd without an alarm."""

    processes: Mapping[str, tuple[object, ...]]
    """By pod, what identifies its etcd process."""
    member_ids: frozenset[str]
    leader_id: str


@dataclass(frozen=True)
class ComparedHashes:
    """One run's comparison, with the circumstances just before its first hash."""

    run_id: str
    hashes: Mapping[str, HashKv]
    before: Circumstances
    expires_at: float
    """By the monotonic clock."""

    def still_equal(self, run_id: str, now: Circumstances, at: float) -> dict[str, HashKv]:
        """Return the hashes of the processes in `now`; empty unless they were equal, and nothing has changed since."""
        before = self.before
        is_same = (now.member_ids, now.leader_id) == (before.member_ids, before.leader_id)
        has_same_processes = now.processes.items() <= before.processes.items()
        if not (run_id == self.run_id and is_same and has_same_processes and at < self.expires_at):
            return {}
        hashes = {pod: self.hashes[pod] for pod in now.processes}
        return hashes if len({each.hash for each in hashes.values()}) == 1 else {}

"""A member that answers `etcdctl`, as a witness of its history. Every read is serializable, and so needs no quorum."""

import base64
import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Self

from replace_etcd.cluster import CommandResult
from replace_etcd.etcd.etcdctl import MEMBER_LIST, NOBODY, HashKv, MemberStatus, parse_hash, parse_members
from replace_etcd.etcd.histories import EMPTY_REVISION, Past, Versions, Write
from replace_etcd.etcd.key_counts import LIST_KEYS, KeyCounts, describe_data
from replace_etcd.models.plan import Member

Run = Callable[[list[str]], Awaitable[CommandResult]]
"""Runs `etcdctl` with these arguments against the member."""
QUESTIONS = 4
"""Each question is an exec."""
MOST_KEYS_LISTED = 100_000
"""The member builds the whole answer in its memory."""


@dataclass(frozen=True)
class RunningMember:
    """A command that etcd rejects gives no evidence, so the comparison may end as not known, but never as wrong."""

    past: Past
    members: Sequence[Member]
    run: Run
    most_questions: int = QUESTIONS

    @classmethod
    async def of(
        cls,
        name: str,
        status: MemberStatus,
        run: Run,
        *,
        serves: bool,
        members: Sequence[Member] | None = None,
    ) -> Self:
        """Return the witness for a member. It `serves` if it is part of the quorum with which the other is compared."""
        has_leader = status.leader_id != NOBODY
        if members is None and has_leader:  # without a leader the question waits in vain
            answer = await run(MEMBER_LIST)
            members = None if answer.exit_code else parse_members(answer.stdout)
        past = Past(
            name=name,
            has_data=status.revision > EMPTY_REVISION,
            cluster_id=status.cluster_id,
            member_id=status.member_id,
            release=status.version,
            serves=serves,
            index=status.raft_index,
            applied=status.raft_applied_index or status.raft_index,
            revision=status.revision,
            members={each.id: bool(each.client_urls) for each in members or []},
        )
        return cls(past, members or [], run)

    async def hash_at(self, revision: int) -> HashKv | None:
        """Return the hash at a revision; None if that revision is compacted."""
        answer = await self.run(["endpoint", "hashkv", f"--rev={revision}", "-w", "json"])
        found = None if answer.exit_code else parse_hash(answer.stdout)
        return found if found and found.compact_revision < revision else None

    async def writes_near(self, _other: Past, /) -> list[Write]:
        """Return the first keys. To find the newest, etcd would have to load every key."""
        writes = await self._get(f"--limit={2 * QUESTIONS}", "--prefix", "") or []
        return sorted(writes, key=lambda write: write.revision, reverse=True)

    async def versions_of(self, write: Write) -> Versions:
        """Return the key as it was at the write's revision; after a compaction, as it is now."""
        if not (write.key.isascii() and write.key.decode().isprintable()):  # an exec takes only text
            return Versions([], is_complete=False)
        key = write.key.decode()
        if write.revision and (found := await self._get(f"--rev={write.revision}", "--", key)) is not None:
            return Versions(found, is_complete=True)
        return Versions(await self._get("--", key) or [], is_complete=False)

    async def describe(self, name: str = "") -> str:
        """Return the cluster, the revision, the members and the keys, under this name or the member's own."""
        names = ", ".join(sorted(each.name or each.id for each in self.members))
        facts = (f"revision {self.past.revision}", f"members {names}" if names else "", await self._keys())
        return describe_data(name or self.past.name, self.past.cluster_id, *facts)

    async def _keys(self) -> str:
        answer = await self.run([*LIST_KEYS, f"--limit={MOST_KEYS_LISTED}"])
        if answer.exit_code:
            return "its keys cannot be read"
        keys = [key for key in answer.stdout.encode().split(b"\n") if key]
        return f"{'at least ' * (len(keys) >= MOST_KEYS_LISTED)}{KeyCounts(keys)}"

    async def _get(self, *words: str) -> list[Write] | None:
        answer = await self.run(["get", "-w", "json", "--consistency=s", *words])
        if answer.exit_code:
            return None
        return [
            Write(
                key=base64.b64decode(each["key"]),
                value=base64.b64decode(each.get("value", "")),
                revision=each["mod_revision"],
                created=each["create_revision"],
                version=each["version"],
            )
            for each in json.loads(answer.stdout).get("kvs") or []
        ]

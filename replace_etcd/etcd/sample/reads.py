"""Puts the same small question about keys to several members. A value is reduced to its digest at once."""

import base64
import hashlib
import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from replace_etcd.errors import CommandFailed, NotYet
from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.command_results import error_message
from replace_etcd.runtime.gather import gather

READ_SECONDS = 20.0
ABSENT_KEY = "replace-etcd/absent"
END_AFTER_FIRST_RESPONSE = ["--", "/dev/null"]
"""`etcdctl watch` has no time limit, and many images have no shell that could end it.

It does exit if it cannot run the program that is to handle an event, and it has printed the whole response by then.
"""


class Compacted(NotYet):
    """A member no longer has the revision."""


class Version(NamedTuple):
    """One version of a key, or its deletion."""

    key: bytes
    revision: int
    digest: bytes
    """Of the value, the lease, the version's number and the revision of the key's creation."""


@dataclass(frozen=True)
class KeyPage:
    """One member's answer."""

    versions: list[Version]
    revision: int
    """The member's newest revision."""
    count: int = 0
    """The number of keys from the beginning of the range to the end of the keyspace."""


class Readers:
    """The members that are compared. Each method returns their answers by pod."""

    def __init__(self, etcd: EtcdClient, place: Place, pods: Sequence[str]) -> None:
        self._etcd = etcd
        self._place = place
        self._pods = pods
        self.revision = 0
        """The newest revision that every member has reported. A later range uses it, to stay ahead of a compaction."""
        self.received_bytes = 0
        """From one member, on average."""

    async def revisions(self) -> dict[str, int]:
        """Read the revisions. The read is linearizable, so a member that only lags catches up before it answers."""
        return {pod: page.revision for pod, page in (await self._get_from_all(ABSENT_KEY)).items()}

    async def range(self, start: str, limit: int, revision: int) -> dict[str, KeyPage]:
        """Read keys from `start` on. A filter or an order would make etcd load every value, whatever the limit."""
        return await self._get_from_all(f"--rev={revision}", f"--limit={limit}", "--from-key", "--", start)

    async def writes_since(self, revision: int) -> dict[str, KeyPage]:
        """Read the events from a *recent* revision on: etcd loads all later writes, and applies no write meanwhile."""
        pages = await gather(*(self._watch(pod, revision) for pod in self._pods))
        return dict(zip(self._pods, pages, strict=True))

    async def _get_from_all(self, *words: str) -> dict[str, KeyPage]:
        pages = await gather(*(self._get(pod, words) for pod in self._pods))
        self.revision = min(page.revision for page in pages)
        return dict(zip(self._pods, pages, strict=True))

    async def _get(self, pod: str, words: Sequence[str]) -> KeyPage:
        answer = await self._ask(pod, ["get", "-w", "json", *words])
        versions = [_version_of(item) for item in answer.get("kvs") or []]
        return KeyPage(versions, answer["header"]["revision"], answer.get("count", 0))

    async def _watch(self, pod: str, revision: int) -> KeyPage:
        question = ["watch", "-w", "json", f"--rev={revision}", "--prefix", "", *END_AFTER_FIRST_RESPONSE]
        answer = await self._ask(pod, question)
        if not answer.get("Events"):
            raise NotYet(f"{pod} has cancelled the watch")
        return KeyPage([_version_of(event["kv"]) for event in answer["Events"]], answer["Header"]["revision"])

    async def _ask(self, pod: str, question: list[str]) -> Any:
        """An error never quotes the standard output, which has values."""
        answer = await self._etcd.run(self._place, pod, question, seconds=READ_SECONDS)
        self.received_bytes += len(answer.stdout) // len(self._pods)
        if "has been compacted" in answer.stderr:
            raise Compacted(f"{pod} has compacted the revision")
        try:
            return json.loads(answer.stdout)
        except ValueError:
            said = error_message(answer.stderr)
        raise CommandFailed(f"etcdctl {question[0]} for {pod}", answer.exit_code, said)


def _version_of(item: dict[str, Any]) -> Version:
    content = [item.get(name) for name in ("value", "lease", "version", "create_revision")]
    digest = hashlib.sha256(json.dumps(content).encode()).digest()
    return Version(base64.b64decode(item.get("key", "")), item.get("mod_revision", 0), digest)

"""Summarizes a set of data by its keys, for a person who has to choose between two histories. No I/O."""

import json
import re
from collections import Counter
from collections.abc import Iterable

from replace_etcd.etcd.histories import shown_key
from replace_etcd.models.in_words import counted

LIST_KEYS = ["get", "", "--prefix", "--keys-only", "--consistency=s"]
COUNT_KEYS = [*LIST_KEYS, "--limit=1", "-w", "json"]
MOST_PREFIXES = 10_000
_PREFIX = re.compile(rb"^/?(?:(?:[^/]{1,38}/){1,2}|[^/]{0,38})")
"""A key's first one or two directories, such as `/registry/pods/`; without a directory, its first 38 bytes.

Two names of 38 bytes and their three slashes just fit into the 80 bytes that `shown_key` shows.
"""


class KeyCounts:
    """Counts keys by their prefixes, in bounded memory."""

    def __init__(self, keys: Iterable[bytes] = ()) -> None:
        self._prefixes = Counter[bytes]()
        self._rest = b""
        self._count(keys)

    async def read(self, chunk: bytes) -> None:
        """Take the next part of the output of `LIST_KEYS`."""
        *keys, self._rest = (self._rest + chunk).split(b"\n")
        self._count(filter(None, keys))

    def _count(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            prefix = _PREFIX.findall(key)[0]
            has_own_count = prefix in self._prefixes or len(self._prefixes) < MOST_PREFIXES
            self._prefixes[prefix if has_own_count else b""] += 1  # b"" counts only towards the total

    def __str__(self) -> str:
        largest = [f"{shown_key(name)} {size}" for name, size in self._prefixes.most_common(3) if name]
        keys = counted(self._prefixes.total(), "key")
        return f"{keys} ({', '.join(largest)})" if largest else keys


def parse_count(output: str) -> int:
    """Read the output of `COUNT_KEYS`, which omits a count of 0."""
    return int(json.loads(output).get("count", 0))


def describe_data(name: str, cluster_id: str, *facts: str) -> str:
    """Return a summary such as `etcd-0 (cluster 1f; revision 51; members etcd-0; 50 keys ('/routes/' 50))`."""
    cluster = f"cluster {cluster_id}" if cluster_id else ""
    return f"{name} ({'; '.join(filter(None, [cluster, *facts]))})"

"""The cache of the cluster DNS: with kubeadm's Corefile, CoreDNS repeats each answer for 30 seconds.

So the name of a pod that was created again leads to its old address, or to none, for up to that time. One thing
differs: a name that has never existed is not cached, because every new etcd of a test would wait for its own peers.
"""

import os
import random
import time
from collections.abc import Callable
from dataclasses import dataclass

from lab.nodes.dns import Resolve

SECONDS = float(os.environ.get("LAB_DNS_CACHE_SECONDS", "30"))


@dataclass(frozen=True)
class Entry:
    """An answer; `records` is None if the name did not exist."""

    records: list[str] | None
    expires: float


class DnsCache:
    """One cache for all clients."""

    def __init__(self, source: Resolve, clock: Callable[[], float] = time.monotonic) -> None:
        self._source = source
        self._clock = clock
        self._entries: dict[str, Entry] = {}

    def resolve(self, name: str, asker: str) -> list[str] | None:
        """Answer in random order, as the plugin `loadbalance` of that Corefile does."""
        records = self._records(name, asker)
        return None if records is None else random.sample(records, len(records))

    def _records(self, name: str, asker: str) -> list[str] | None:
        entry = self._entries.get(name)
        if entry is not None and self._clock() < entry.expires:
            return entry.records
        records = self._source(name, asker)
        if entry is not None or records is not None:
            self._entries[name] = Entry(records, self._clock() + SECONDS)
        return records

    def clear(self) -> None:
        """Forget every name."""
        self._entries.clear()

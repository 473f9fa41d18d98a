"""Chooses the next range of keys, so that no read exhausts a member's memory or takes long. No I/O."""

from dataclasses import dataclass

MEMORY_PER_BYTE = 12
"""How much memory `etcdctl` and etcd need together for each byte of a response. Both run in the member's container."""
ASSUMED_MEMORY = 8 * 2**30
"""Stands in for the memory limit of a container that has no limit, or a higher one."""
USUAL_SHARE = 0.1
"""The share of the memory limit that a read takes if its values are as large as the previous ones."""
WORST_SHARE = 0.5
"""The share of the memory limit that a read takes if each of its values is as large as etcd allows."""
USUAL_BYTES = 8 * 2**20
FEWEST_KEYS = 2
"""A range repeats the last key of the previous range: the key after that has a NUL, which no argument can have."""
MOST_KEYS = 10_000
MOST_COUNTED = 50_000
"""etcd counts all keys up to a range's end, whatever the limit. With distant ends, the time would be quadratic."""


@dataclass(frozen=True)
class KeyRange:
    """At most `limit` keys from `start` on, and before `end`. An empty `end` is the end of the keyspace."""

    start: bytes
    end: bytes
    limit: int


@dataclass(frozen=True)
class Page:
    """What one member has in a range, without the values."""

    digest: str
    keys: int
    last_key: bytes
    size: int
    """The bytes of the keys and values in the response."""
    count: int
    """The number of keys in the range, without its limit."""
    revision: int
    """The member's newest revision."""


def prefix_end(prefix: bytes) -> bytes:
    """Return the first key after all keys with this prefix; empty if there is no such key."""
    stem = prefix.rstrip(b"\xff")
    return stem and stem[:-1] + bytes([stem[-1] + 1])


class Walk:
    """A position in the keyspace. Each range ends with the keys of one prefix, whose length adapts to their number."""

    def __init__(self, *, memory: float, database: int, largest_value: int) -> None:
        """All sizes are in bytes: the lowest memory limit, the data in use, and the largest value that etcd accepts."""
        affordable = min(memory, ASSUMED_MEMORY) / MEMORY_PER_BYTE
        self._usual_bytes = min(USUAL_BYTES, affordable * USUAL_SHARE)
        # etcd cannot limit a response by its size, and does not tell a value's size without loading the value.
        worst_bytes = affordable * WORST_SHARE
        self._most_keys = MOST_KEYS if database <= worst_bytes else worst_bytes / largest_value
        self._start = self._prefix = b""
        self._limit = FEWEST_KEYS
        self.keys_read = 0
        self.is_done = False

    @property
    def range(self) -> KeyRange:
        """The range to read next."""
        return KeyRange(self._start, prefix_end(self._prefix), self._limit)

    def advance(self, page: Page) -> None:
        """Move past the page that `range` has returned."""
        if page.keys:
            by_size = self._usual_bytes * page.keys / page.size
            self._limit = max(FEWEST_KEYS, int(min(4 * self._limit, by_size, self._most_keys, MOST_KEYS)))
        if page.count > page.keys:
            self.keys_read += page.keys - 1
            self._start = page.last_key
            if page.count > MOST_COUNTED:
                self._prefix = page.last_key[: len(self._prefix) + 1]
        else:
            self.keys_read += page.keys
            self._start = prefix_end(self._prefix)
            self._prefix = self._start[:-1]
            self.is_done = not self._start

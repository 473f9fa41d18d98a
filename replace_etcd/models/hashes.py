"""What a comparison of the members' data has read: a hash of everything, every key, or a sample. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from replace_etcd.models import Message


class HashKv(Message):
    """The hash of a member's keyspace; comparable only at one revision and one compact revision."""

    hash: int
    compact_revision: int
    revision: int = 0


@dataclass(frozen=True)
class Difference:
    """One measure in which the members differ. It never has a key's value."""

    measure: str
    readings: Mapping[str, str]
    """By pod, a text that is equal for the members that agree."""
    revision: int = 0
    reached: Mapping[str, int] = field(default_factory=dict, compare=False)
    """If the members differ in their revisions: by pod, the revision as a number."""

    def __str__(self) -> str:
        when = f" at revision {self.revision}" if self.revision else ""
        readings = ", ".join(f"{reading} in {pod}" for pod, reading in self.readings.items())
        return f"{self.measure} differs{when}: {readings}"


@dataclass(frozen=True)
class DataComparison:
    """The result of comparing serving members. Their data is equal only if it `is_complete` and has no difference."""

    pods: frozenset[str]
    difference: Difference | None = None
    agreement: str = ""
    """If there is no difference: a clause that says what was compared."""
    hashes: dict[str, HashKv] | None = None
    """The hash of each pod's member; None if the database is too large for a hash, or if the revisions differ."""
    has_history: bool = True
    """False if the members are known to be compacted at their newest revision."""
    why_incomplete: str = ""
    """What has ended a comparison of every key. If the revisions differ: of the members with equal revisions."""
    is_complete: bool = False
    """Whether all the data was compared. A sample is never complete, and the first difference ends a read of ranges."""
    is_out_of_time: bool = False
    """Whether the time limit has ended the comparison, so that a longer limit may complete it."""

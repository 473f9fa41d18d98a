"""What a comparison of the members' data has read: a hash of everything, or a sample. No I/O."""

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
    """The result of comparing serving members. Only equal hashes prove that their data is equal."""

    pods: frozenset[str]
    difference: Difference | None = None
    agreement: str = ""
    """If there is no difference: a clause that says what was compared."""
    hashes: dict[str, HashKv] | None = None
    """The hash of each pod's member; None if only a sample was compared, or if the revisions differ."""
    has_history: bool = True
    """False if the members are known to be compacted at their newest revision."""
    why_incomplete: str = ""
    """If the revisions differ: the error that prevented a comparison of the members with equal revisions."""

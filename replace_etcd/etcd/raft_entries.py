"""Holds as much of a Raft log's entries as is needed to compare and order logs. No I/O."""

from array import array
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(eq=False)
class Entries:
    """Consecutive entries of one log, with no damage between them."""

    source: str
    """The name of the data that the log belongs to."""
    first: int
    files: Sequence[str] = ()
    terms: array[int] = field(default_factory=lambda: array("Q"))
    digests: array[int] = field(default_factory=lambda: array("L"))
    """The checksum of each entry's request, which has a unique ID; 0 without a request."""
    places: array[int] = field(default_factory=lambda: array("Q"))
    """The number of each entry's file in the upper half, and its offset in the lower half."""
    writes: array[int] = field(default_factory=lambda: array("Q"))
    """The indexes of the entries that may change keys, leases or users."""
    committed: int = 0
    """The last of these entries that is known to be committed. A later leader may have overwritten those after it."""
    begins_empty: bool = False
    """Whether these are the first entries of a cluster that was not restored from a snapshot."""

    @property
    def last(self) -> int:
        """The index of the last entry."""
        return self.first + len(self.terms) - 1

    @property
    def end(self) -> tuple[int, int]:
        """The term and the index of the last entry, by which Raft orders logs."""
        return self.terms[-1], self.last

    def term_at(self, index: int) -> int:
        """Return the term of an entry; 0 if the index is outside."""
        return self.terms[index - self.first] if self.first <= index <= self.last else 0

    def digest_at(self, index: int) -> int:
        """Return the checksum of an entry's request."""
        return self.digests[index - self.first]

    def writes_after(self, index: int) -> int:
        """Count the writes after an entry."""
        return len(self.writes) - bisect_right(self.writes, index)

    def end_at(self, index: int) -> None:
        """Forget the entries after this index."""
        for column in (self.terms, self.digests, self.places):
            del column[index + 1 - self.first :]
        del self.writes[bisect_right(self.writes, index) :]
        self.committed = min(self.committed, index)

    def agrees_with(self, other: Entries) -> bool | None:
        """Whether both are parts of one Raft log; None if no entry that both have can tell.

        Logs with the same entry at an index agree up to there. The entries of term 1 follow from the flags, and a
        leader's first entry is empty, so those prove nothing.
        """
        for index in range(min(self.last, other.last), max(self.first, other.first) - 1, -1):
            term = self.term_at(index)
            digest = self.digest_at(index)
            if term != other.term_at(index):
                if index <= min(self.committed, other.committed):
                    return False
            elif digest != other.digest_at(index):
                return False
            elif digest and term > 1:
                return True
        return None

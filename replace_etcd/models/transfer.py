"""How far a transfer of a file has come. No I/O."""

from replace_etcd.models import Message
from replace_etcd.models.in_words import size_in_words

MEBIBYTE = 2**20


class TransferProgress(Message):
    """The progress of one transfer. `done` and `total` count the bytes of the file, before any compression."""

    what: str
    done: int
    total: int
    bytes_per_second: float = 0.0
    """The rate over the last seconds; 0 while nothing arrives."""

    @property
    def figures(self) -> str:
        """The amount, the rate and the remaining time, such as `20 of 950 MiB, 2.4 MiB/s, 6 min 28 s left`."""
        unit, size = ("MiB", MEBIBYTE) if self.total >= MEBIBYTE else ("KiB", 1024)
        amount = f"{self.done / size:.0f} of {self.total / size:.0f} {unit}"
        if not self.bytes_per_second:
            return amount
        minutes, seconds = divmod(round(max(0, self.total - self.done) / self.bytes_per_second), 60)
        left = f"{minutes} min {seconds} s" if minutes else f"{seconds} s"
        return f"{amount}, {size_in_words(round(self.bytes_per_second))}/s, {left} left"

    def __str__(self) -> str:
        return f"{self.what}: {self.figures}"

"""Protocols of the audit and the notifications, so that activities import no database client."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol, runtime_checkable

from replace_etcd.audit.views import ReplacementView
from replace_etcd.models.audit import AuditEvent
from replace_etcd.models.notice import Notice

OF_THE_JANITOR = "restored:"
"""The beginning of the keys of the events that the janitor delivers for another run."""


@dataclass(frozen=True)
class DeliveryResult:
    """The result of sending a notice: the receivers that accepted it, and the error of each receiver that did not."""

    taken: list[str]
    refused: dict[str, str]
    final: frozenset[str] = frozenset()
    """The receivers in `refused` that reject the notice or no longer exist, so that a retry cannot help."""


@dataclass(frozen=True)
class Receipt:
    """The HTTP API's note that it has sent an answer for the holder of a token."""

    digest: str
    first_run_id: str
    at: datetime


class AuditLog(Protocol):
    """The audit database."""

    async def append(self, events: Sequence[AuditEvent]) -> int:
        """Append the events that are not stored yet, and return their number; raises if that fails."""

    async def unfinished(self, before: datetime) -> Sequence[ReplacementView]:
        """The runs without a recorded end whose last event is older than `before`."""

    async def receipt(self, key: str) -> Receipt | None:
        """The receipt of an answer; None if the API has left none."""


@runtime_checkable
class TriedAuditLog(Protocol):
    """An audit that can try a write. The `AuditLog` that another program passes in may lack this method."""

    async def why_unwritable(self) -> str:
        """Why no event can be appended now, with the remedy; empty if a trial succeeds."""


class Messenger(Protocol):
    """Sends notices."""

    async def send(self, notice: Notice, *, but: Collection[str]) -> DeliveryResult:
        """Send the notice to every configured receiver except those named in `but`."""

"""Tells a name that the HTTP API has verified from a name that a client of Temporal has only stated.

Whatever passes through Temporal can be written by any of its clients. So the API leaves a receipt in the audit database
before it sends an answer, and a worker calls an answer verified only if it finds that receipt. A receipt is a row
of the idempotency keys' table, which the API may write and a worker may only read.
"""

import hashlib
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from replace_etcd.audit.chain import canonical
from replace_etcd.audit.log import AuditLog, Receipt
from replace_etcd.models.audit import CHANNEL, IN_PARENT, SENT_AS, VERIFIED, AuditEvent, EventKind
from replace_etcd.models.channel import Channel, claimed_channel
from replace_etcd.temporal.runs import ReplacementRuns

VALID_FOR = timedelta(minutes=10)
"""Long enough for the clock skew between API and Temporal; short, so that an old ID cannot approve after a reset."""
ONLY_OF_THE_API = (EventKind.REQUESTED, EventKind.ALERT)
"""The API writes these events into the database itself. Such an event that arrives through Temporal is forged."""


def key_of(update_id: str) -> str:
    """Return the key of an answer's receipt."""
    return f"answer/{update_id}"


def digest_of(kind: EventKind, said: Mapping[str, Any]) -> str:
    """Return a hash of an answer, with its name and its comment."""
    return hashlib.sha256(canonical({"kind": kind.value, "said": said}).encode()).hexdigest()


async def with_provenance(event: AuditEvent, audit: AuditLog, runs: ReplacementRuns) -> AuditEvent:
    """Return an event with the channel and the verification that can be proved, whatever the event itself claims."""
    said = {name: value for name, value in event.data.items() if name not in (SENT_AS, CHANNEL, VERIFIED)}
    sent_as = event.data.get(SENT_AS)
    if not (sent_as and isinstance(sent_as, str)):
        return event.model_copy(update={"data": said})
    channel = claimed_channel(sent_as)
    receipt = await audit.receipt(key_of(sent_as)) if channel.authenticates else None
    is_verified = (
        receipt is not None
        and receipt.digest == digest_of(event.kind, {name: said[name] for name in said.keys() - {IN_PARENT}})
        and await _is_for_run(receipt, event, runs)
    )
    if channel.authenticates and not is_verified:
        channel = Channel.UPDATE
    return event.model_copy(update={"data": said | {CHANNEL: channel.value, VERIFIED: is_verified}})


async def _is_for_run(receipt: Receipt, event: AuditEvent, runs: ReplacementRuns) -> bool:
    """Whether the receipt is for this run and recent, or for the fleet that has started this run, at any time."""
    is_recent = abs(event.at - receipt.at) <= VALID_FOR
    if event.run_id == receipt.first_run_id:
        return is_recent
    origin = await runs.origin_of(event.workflow_id, event.run_id)
    return receipt.first_run_id == origin.parent or (receipt.first_run_id == origin.own and is_recent)

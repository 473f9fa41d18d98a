"""Attaches a `Failure` or the progress of a transfer to the text of an activity's heartbeat. No I/O.

Released clients and workflows read a heartbeat only if it has exactly one detail, a string. So the value is sent in the
metadata of that detail's payload, which they ignore, and which is encrypted with the payload.
"""

from collections.abc import Mapping
from contextlib import suppress

from pydantic import ValidationError

from replace_etcd.models.failure import Failure
from replace_etcd.models.transfer import TransferProgress

KEY = "failure"
OF_TRANSFER = "transfer"


def as_metadata(report: Failure | TransferProgress) -> dict[str, bytes]:
    """Return the metadata that carries the report."""
    return {KEY if isinstance(report, Failure) else OF_TRANSFER: report.model_dump_json().encode()}


def report_in(metadata: Mapping[str, bytes]) -> Failure | None:
    """Return the failure from which a heartbeat's text was rendered; None if there is none or it cannot be read."""
    if KEY in metadata:
        with suppress(ValidationError):  # a newer release may have further kinds of command
            return Failure.model_validate_json(metadata[KEY])
    return None


def transfer_in(metadata: Mapping[str, bytes]) -> TransferProgress | None:
    """Return the transfer that a heartbeat reports, if any."""
    return TransferProgress.model_validate_json(metadata[OF_TRANSFER]) if OF_TRANSFER in metadata else None

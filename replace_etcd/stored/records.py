"""Reads the record of a replacement or a recovery from the data of its ConfigMap.

Releases up to 0.9.0 have written format 1, which has no number. They ignore fields that they do not know, and would
drop those fields when they rewrite the record. But they leave a record alone whose phase they do not know, so
`Record.to_data` appends `FORMAT_MARK` to the phase.
"""

import json
from typing import Any

from replace_etcd.models.errors import UnknownRecord
from replace_etcd.models.record import BY_HAND, FORMAT, FORMAT_MARK, RECORD, TAKEN_BY_HAND, Record
from replace_etcd.models.remedy import Remedy
from replace_etcd.stored.shapes import read

UPGRADE = Remedy.of(
    "upgrade replace-etcd wherever it runs",
    why="that run may be unfinished, so change neither etcd nor the record",
)


def record_from(data: dict[str, str]) -> Record:
    """Read a record. Raises `UnknownRecord` for a newer format, and `KeyError` or `ValueError` if it is malformed."""
    fields: Any = json.loads(data[RECORD])
    if not isinstance(fields, dict) or not isinstance(number := fields.get("format", 1), int):
        raise ValueError(f"{RECORD} is not an object, or its format is not a number")  # noqa: TRY004
    if number > FORMAT:
        raise UnknownRecord(
            f"a newer release of replace-etcd has written the record of {fields.get('workflow_id', 'a run')}:"
            f" it has format {number}, and this release reads up to format {FORMAT}",
            remedies=[UPGRADE],
        )
    fields["phase"] = str(fields.get("phase")).removesuffix(FORMAT_MARK)
    for_people = {"by_hand": data.get(BY_HAND, ""), "taken_by_hand": data.get(TAKEN_BY_HAND, "")}
    return read(Record, fields | for_people)

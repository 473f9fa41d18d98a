"""Writes the list of replacements as CSV, escaped so that no spreadsheet evaluates a text as a formula.

A spreadsheet may split a line at semicolons or tabs instead of commas, and then begins a cell in the middle of a text.
"""

import csv
import re
from collections.abc import Iterable
from typing import TextIO

from replace_etcd.audit.views import ReplacementView

BEGINS_A_FORMULA = re.compile(r"""(^|[,;|\t\r\n"'])(?=\s*[=+\-@\uff1d\uff0b\uff0d\uff20])""")
BYTE_ORDER_MARK = "\ufeff"
"""Excel reads a CSV file as UTF-8 only if the file begins with this mark."""
ADDED = ("action", "request_reason")
COLUMNS = (*(name for name in ReplacementView.model_fields if name not in ADDED), "took_seconds", *ADDED)
"""Released columns keep their positions."""


def write_csv(target: TextIO, views: Iterable[ReplacementView]) -> None:
    """Write one line for each replacement."""
    lines = csv.DictWriter(target, COLUMNS)
    lines.writeheader()
    lines.writerows(_row(view) for view in views)


def as_text(value: str) -> str:
    """Put an apostrophe before each sign that would begin a formula, at the beginning of any cell."""
    return BEGINS_A_FORMULA.sub(r"\1'", value)


def _row(view: ReplacementView) -> dict[str, object]:
    seconds = "" if view.took is None else round(view.took.total_seconds(), 1)
    values = view.model_dump(mode="json") | {"took_seconds": seconds}
    return {name: as_text(value) if isinstance(value, str) else value for name, value in values.items()}

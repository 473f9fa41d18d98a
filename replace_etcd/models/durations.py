"""Durations as users of kubectl write them (`90s`, `2h`, `1h30m`), with days and weeks added."""

import re
from datetime import timedelta
from typing import Annotated, Any

from pydantic import BeforeValidator

UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
EXAMPLES = "a duration such as 90s, 30m, 2h or 7d"
_PART = r"(\d{1,5}(?:\.\d{1,9})?) ?(ms|s|m|h|d|w) ?"


def parse_duration(text: str) -> timedelta | None:
    """Return the duration, or None for any other text. A capital `M` is rejected: it means months in ISO 8601."""
    if "M" in text or not re.fullmatch(f"(?:{_PART}){{1,6}}", text := text.strip().lower()):
        return None
    return timedelta(seconds=sum(float(number) * UNITS[unit] for number, unit in re.findall(_PART, text)))


def _to_seconds(value: Any) -> Any:
    duration = parse_duration(value) if isinstance(value, str) else None
    return value if duration is None else duration.total_seconds()


WithUnits = BeforeValidator(_to_seconds)
"""Lets a field of seconds, or a `timedelta`, also take a duration with units."""
Seconds = Annotated[float, WithUnits]

"""Suggests the name that a user probably meant, after a typing error."""

from collections.abc import Iterable
from difflib import get_close_matches

LONGEST_NAME = 300  # comparing longer text takes quadratic time, and no name is as long


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return `; did you mean X?` for the nearest known name, or nothing if no name is near."""
    by_lower_case = {each.lower(): each for each in known}
    near = get_close_matches(name[:LONGEST_NAME].lower(), by_lower_case, n=1)
    return f"; did you mean {by_lower_case[near[0]]}?" if near else ""

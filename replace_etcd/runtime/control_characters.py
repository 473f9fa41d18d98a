"""Makes control characters visible. A log, a pod template or a comment could otherwise rewrite the reader's screen."""

import re

CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""C0 without the tab and the line feed, DEL, C1, and Unicode's separators and overrides of the writing direction."""


def escaped(text: str) -> str:
    """Return the text with each control character spelled as in Python."""
    return CONTROL_CHARACTER.sub(lambda found: found[0].encode("unicode_escape").decode(), text)


def escaped_json(line: str) -> str:
    """Return a line of JSON with the same value, and without control characters. JSON itself escapes only C0."""
    return CONTROL_CHARACTER.sub(lambda found: f"\\u{ord(found[0]):04x}", line)

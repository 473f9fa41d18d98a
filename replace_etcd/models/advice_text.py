"""Takes advice apart again where it has travelled as text, so that each command can have a line of its own; pure.

`Check.way_out`, the message of a failed step and `left` are released as text: a sentence, a colon, and commands between
semicolons (`WayOut.__str__`). A command may have a semicolon of its own, but only in quotes.
"""

import re

from replace_etcd.models.plan import Check
from replace_etcd.models.way_out import WayOut

_PROGRAMS = r"(?:kubectl (?:-|[a-z]+ )|replace-etcd [a-z-]+ |temporal workflow )"
_COMMAND = re.compile(rf"""{_PROGRAMS}(?:'[^']*'|"(?:[^"\\]|\\.)*"|[^;'"\n])*(?=; |\n|$)""")
_NEXT_LINE = re.compile(rf"; |\n|(?<=:) (?={_PROGRAMS})")


def way_out_of(check: Check) -> WayOut:
    """Return the way out from which the check was made."""
    if not check.commands:
        return WayOut(sentence=check.way_out)
    sentence, _, afterwards = check.way_out.partition(f": {'; '.join(check.commands)}")
    return WayOut(sentence=sentence, commands=check.commands, afterwards=afterwards.removeprefix("; "))


def lines_of(text: str) -> list[str]:
    """Return a line for each thought and for each command; the sentence before a command keeps its colon."""
    lines, start = [], 0
    while start < len(text):
        command = _COMMAND.match(text, start)
        end = _NEXT_LINE.search(text, command.end() if command else start)
        lines.append(printable(text[start : end.start() if end else None]))
        start = end.end() if end else len(text)
    return lines


def is_command(line: str) -> bool:
    """Whether one of `lines_of` is a command."""
    return _COMMAND.fullmatch(line) is not None


def printable(text: str) -> str:
    """Return foreign text, such as a line of a log, with its control characters written out: a terminal obeys them."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode() for each in text)

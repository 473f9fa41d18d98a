"""Splits a remedy that was passed as text, so that each command can be printed on its own line. No I/O here.

`Check.way_out`, the message of a failed step and the entries of `left` have a public text format: a sentence, a colon,
and commands separated by semicolons (`WayOut.__str__`). A semicolon inside a command must be quoted.
"""

import re

from replace_etcd.models.plan import Check
from replace_etcd.models.way_out import WayOut

_PROGRAMS = r"(?:kubectl (?:-|[a-z]+ )|replace-etcd [a-z-]+ |temporal workflow )"
_COMMAND = re.compile(rf"""{_PROGRAMS}(?:'[^']*'|"(?:[^"\\]|\\.)*"|[^;'"\n])*(?=; |\n|$)""")
_NEXT_LINE = re.compile(rf"; |\n|(?<=:) (?={_PROGRAMS})")


def way_out_of(check: Check) -> WayOut:
    """Rebuild the structured remedy from a check's text and commands."""
    if not check.commands:
        return WayOut(sentence=check.way_out)
    sentence, _, afterwards = check.way_out.partition(f": {'; '.join(check.commands)}")
    return WayOut(sentence=sentence, commands=check.commands, afterwards=afterwards.removeprefix("; "))


def lines_of(text: str) -> list[str]:
    """Split a text into one line for each clause and each command. A sentence before a command keeps its colon."""
    lines, start = [], 0
    while start < len(text):
        command = _COMMAND.match(text, start)
        end = _NEXT_LINE.search(text, command.end() if command else start)
        lines.append(printable(text[start : end.start() if end else None]))
        start = end.end() if end else len(text)
    return lines


def is_command(line: str) -> bool:
    """Whether a line from `lines_of` is a command."""
    return _COMMAND.fullmatch(line) is not None


def printable(text: str) -> str:
    """Escape the control characters in untrusted text, such as a log line, since a terminal would interpret them."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode() for each in text)

"""Splits a remedy that was passed as text, so that each command can be printed on its own line. No I/O here.

`Check.way_out`, the message of a failed step and the entries of `left` have a public text format: a sentence, a colon,
and commands separated by semicolons (`WayOut.__str__`). A semicolon inside a command must be quoted.
"""

import re
from functools import lru_cache

from replace_etcd.models.plan import Check
from replace_etcd.models.result import one_line
from replace_etcd.models.way_out import WayOut

_PROGRAMS = r"(?:kubectl (?:-|[a-z]+ )|replace-etcd [a-z-]+ |temporal workflow )"
_COMMAND = re.compile(rf"""{_PROGRAMS}(?:'[^']*'|"(?:[^"\\]|\\.)*"|[^;'"\n])*(?=; |\n|$)""")
_NEXT_LINE = re.compile(rf"; |\n|(?<=:) (?={_PROGRAMS})")
_LINK = r"\w+://[^\s`,;)]+|www\.[^\s`,;)]+|[\w.+-]+@[\w-]+\.[\w.-]+"
_CODE = re.compile(rf"`([^`]+)`|(--\w[\w-]*(?:=[\w.:/-]+)?|\{{[^`]*\}}|{_LINK})", re.IGNORECASE)
_MARKUP = re.compile(r"[\\`*\[\]<&~]|\b_|_\b")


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


@lru_cache(maxsize=1024)  # the page has the same texts after each step
def as_markdown(text: str) -> str:
    """Format flags, objects and URLs as Markdown code, and escape the rest, because a text may quote a log or a person.

    Outside of code, the Web UI replaces `--` and quotes with typographic characters, and turns URLs into links.
    """
    text, parts, start = printable(one_line(text)), [], 0
    for found in _CODE.finditer(text):
        parts += [_MARKUP.sub(r"\\\g<0>", text[start : found.start()]), f"`{found[1] or found[2]}`"]
        start = found.end()
    return "".join([*parts, _MARKUP.sub(r"\\\g<0>", text[start:])])


def printable(text: str) -> str:
    """Escape the control characters in untrusted text, such as a log line, since a terminal would interpret them."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode() for each in text)

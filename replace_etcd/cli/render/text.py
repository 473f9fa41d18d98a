"""Prints text for people so that every command in it can be copied. All output of the command line comes through here.

A terminal that wraps a long line still copies it as one line; a line break that a program inserts would end the
command. So only prose is wrapped here, and a command never stands in a table.
"""

import json
import re
import sys
import textwrap
from datetime import UTC, datetime
from typing import Any

from rich.console import Console
from rich.text import Text

from replace_etcd.cli.invocation import CLUSTER_COMMANDS, as_typed, current
from replace_etcd.models.advice_text import printable
from replace_etcd.models.internal import without_internal_fields
from replace_etcd.models.situation import Situation

_PROGRAM = (
    r"(?:kubectl (?:-|[a-z-]+ )|temporal (?:workflow|operator|server) |etcd[cu]tl -"
    rf"|replace-etcd (?:-|(?:{'|'.join(CLUSTER_COMMANDS)}|lab|api|demo)\b))"
)
_ARGUMENTS = r"""(?:'[^'\n]*'|"(?:[^"\\\n]|\\.)*"|\([^()\n]*\)|;(?! )|[^;\n])*"""
_COMMAND = re.compile(rf"(?:^|(?<=[:;] )){_PROGRAM}{_ARGUMENTS}", re.MULTILINE)
"""A command in the text of a remedy: it follows a colon or a semicolon, and ends with its clause."""
_QUOTED_COMMAND = re.compile(rf"`(?:{_PROGRAM}|etcd[cu]tl )[^`]*`")
_GLUE = "\0"


class _Console(Console):
    def render_str(self, text: str, **options: Any) -> Text:
        return super().render_str(as_typed(text), **options)


def new_console(*, stderr: bool = False) -> Console:
    """A console that inserts no line breaks, and that prints each of our commands in the form of this invocation."""
    return _Console(stderr=stderr, soft_wrap=True, highlight=False, emoji=False)


def print_json(value: object) -> None:
    """Print a document for programs: as JSON, or with `-o yaml` the same data as YAML."""
    text = json.dumps(without_internal_fields(value), indent=2) + "\n"
    if current.output_format == "yaml":
        import yaml  # noqa: PLC0415 - slow to import

        text = yaml.safe_dump(json.loads(text), sort_keys=False, width=sys.maxsize)
    sys.stdout.write(text)


def print_line(console: Console, text: str, style: str = "") -> None:
    """Print one line literally: not wrapped, and without interpreting markup or control characters."""
    console.print(Text(printable(as_typed(text)), style=style), soft_wrap=True)


def print_prose(
    console: Console, text: str, style: str = "", *, label: Text | None = None, wrap: bool = True
) -> None:
    """Print a paragraph, wrapped to the console's width. It may quote a log, so nothing in it is offered as a command.

    A `label` stands before the first line, and the other lines are indented by its width.
    """
    margin, prose = label or Text(), printable(as_typed(text))
    for line in _wrapped(prose, console.width - len(margin)) if wrap else filter(None, [prose]):
        console.print(Text.assemble(margin, (line, style)), soft_wrap=True)
        margin = Text(" " * len(margin))


def print_text(console: Console, text: str, style: str = "") -> None:
    """Print a message without wrapping it, with each of its commands on a line of its own."""
    _print_parts(console, _parts(text), style)


def print_labelled(console: Console, label: Text, text: str) -> None:
    """Print `label: text` as `print_text` does."""
    parts = _parts(text)
    first = parts.pop(0)[0] if parts and not parts[0][1] else ""
    console.print(Text.assemble(label, first and f": {printable(as_typed(first))}"), soft_wrap=True)
    _print_parts(console, parts)


def print_situation(console: Console, told: Situation, label: Text) -> None:
    """Print how etcd is, then `label` with what has happened, then what is left to do."""
    print_text(console, told.state_at(datetime.now(UTC)), "bold")
    first, *others = [*filter(None, [told.what_happened, *told.stays])] or [""]
    print_labelled(console, label, first)
    for words in others:
        print_text(console, words)
    for way_out in told.remedy:
        print_labelled(console, Text("next", "bold cyan"), way_out.sentence + ":" * bool(way_out.commands))
        _print_parts(console, [*((each, True) for each in way_out.commands), *_parts(way_out.afterwards)])


def commands_in(text: str) -> list[str]:
    """The commands that `print_text` puts on lines of their own."""
    return [part for part, is_command in _parts(text) if is_command]


def without_commands(text: str) -> str:
    """The text up to its first command, for a place that shortens or wraps it: half a command must not be copied."""
    found = _COMMAND.search(text)
    return f"{text[: found.start()]}…" if found else text


def _print_parts(console: Console, parts: list[tuple[str, bool]], style: str = "") -> None:
    for part, is_command in parts:
        print_line(console, f"  {part}" if is_command else part, "" if is_command else style)


def _parts(text: str) -> list[tuple[str, bool]]:
    """Split a text into its lines of prose and its commands; the second item says whether a part is a command."""
    parts, start = [], 0
    for found in _COMMAND.finditer(text):
        parts += [(line, False) for line in text[start : found.start()].splitlines()]
        command, start = found[0], found.end()
        if command.count(")") > command.count("("):  # the remedy of a refusal stands in parentheses
            command = command.removesuffix(")")
        is_truncated = "…" in command  # as the reason of a replica among many may be
        parts.append(("…", False) if is_truncated else (command, True))
    parts += [(line, False) for line in text[start:].splitlines()]
    trimmed = ((part if is_command else part.strip("; "), is_command) for part, is_command in parts)
    return [part for part in trimmed if part[0]]


def _wrapped(prose: str, width: int) -> list[str]:
    """Wrap at spaces only, so that names and flags stay whole, and not inside a command."""
    for command in (_QUOTED_COMMAND, _COMMAND):
        prose = command.sub(lambda found: found[0].replace(" ", _GLUE), prose)
    lines = textwrap.wrap(prose, max(width, 20), break_long_words=False, break_on_hyphens=False)
    return [line.replace(_GLUE, " ") for line in lines]

"""Formats instructions that people read and a shell can run: lines that begin with `#` are prose, the rest commands.

A person therefore need not pick commands out of prose, and a test can run the text unchanged.
"""

import json
import re
import shlex
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

WIDTH = 110
END = "EOF"
quote = shlex.quote
command_line = shlex.join


@dataclass(frozen=True)
class Step:
    """One numbered manual step: a title, an explanation, and commands that run only if `only_if` succeeds.

    `aside` is an optional command that is shown in a comment and not run.
    """

    title: str
    commands: Sequence[str]
    explanation: str = ""
    aside: str = ""
    only_if: str = ""
    needs_editable_objects: bool = False
    """Whether the step is omitted if a controller reverts edits of the StatefulSet and the PodDisruptionBudget."""


@lru_cache(maxsize=1024)  # the instructions are regenerated whenever the record changes
def remark(text: str, indent: str = "") -> str:
    """Format a text as wrapped shell comment lines. Newlines in the text cannot end the comment."""
    width = WIDTH - 2 - len(indent)
    lines = textwrap.wrap(" ".join(text.split()), width, break_on_hyphens=False)
    return "\n".join(f"# {indent}{line}" for line in lines)


def numbered(steps: Sequence[Step]) -> str:
    """Format the steps with their numbers, separated by empty lines."""
    return "\n\n".join(_rendered(number, step) for number, step in enumerate(steps, 1)) + "\n"


def _rendered(number: int, step: Step) -> str:
    lines = [remark(f"{number}. {step.title}")]
    if step.explanation:
        lines.append(remark(step.explanation, indent="   "))
    if step.aside:
        lines.append(f"#     {step.aside}")
    if step.only_if:
        return "\n".join([*lines, f"if {step.only_if}; then", *step.commands, "fi"])
    return "\n".join([*lines, *step.commands])


def as_json(value: Any) -> str:
    """Format a value as JSON, quoted as one shell word."""
    return quote(json.dumps(value))


def fed(command: str, manifest: Any, *, into: str = "") -> str:
    """Format a command that reads the manifest from a here-document; `into` is a command to pipe its output to."""
    reads = f"{command} <<'{END}' | {into}" if into else f"{command} -f - <<'{END}'"
    return f"{reads}\n{json.dumps(manifest, indent=1)}\n{END}"


def jsonpath(pointer: str, container: str = "") -> str:
    """Convert a JSON pointer to a quoted kubectl JSONPath. If `container` is given, it is selected by name."""
    parts = [part.replace("~1", "/").replace("~0", "~") for part in pointer.strip("/").split("/")]
    path = "".join(f"[{part}]" if part.isdigit() else "." + part.replace(".", r"\.") for part in parts)
    if container:
        path = re.sub(r"^(\.spec\.containers)\[\d+\]", rf'\1[?(@.name=="{container}")]', path)
    return quote("{" + path + "}")

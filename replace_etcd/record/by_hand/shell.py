"""A text that people read and a shell runs: lines that begin with `#` are for people, all others are commands.

So a person need not pick commands out of prose, and a test can run the text as it is.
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


@dataclass(frozen=True)
class Step:
    """One numbered step: its title, an explanation, and the commands, which run only if `only_if` succeeds.

    `aside` is a command for another occasion, which is shown and not run.
    """

    title: str
    commands: Sequence[str]
    explanation: str = ""
    aside: str = ""
    only_if: str = ""
    needs_editable_objects: bool = False
    """Whether the step is omitted if a controller reverts edits of the StatefulSet and the PodDisruptionBudget."""


@lru_cache(maxsize=1024)  # the text is made again at every change of the record
def remark(text: str, indent: str = "") -> str:
    """Write a text for people as comment lines; no text can break out of them."""
    width = WIDTH - 2 - len(indent)
    lines = textwrap.wrap(" ".join(text.split()), width, break_on_hyphens=False)
    return "\n".join(f"# {indent}{line}" for line in lines)


def numbered(steps: Sequence[Step]) -> str:
    """Write the steps one after the other, with an empty line between them."""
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


def command_line(command: Sequence[str]) -> str:
    """Write a command line, quoted as needed."""
    return shlex.join(command)


def as_json(value: Any) -> str:
    """Write a value as JSON, as one word of a command line."""
    return quote(json.dumps(value))


def fed(command: str, manifest: Any, *, into: str = "") -> str:
    """Write a command that reads an object from its input; with `into`, it edits the object for that command."""
    reads = f"{command} <<'{END}' | {into}" if into else f"{command} -f - <<'{END}'"
    return f"{reads}\n{json.dumps(manifest, indent=1)}\n{END}"


def jsonpath(pointer: str, container: str = "") -> str:
    """Write a JSON pointer as kubectl's JSONPath, quoted; in a pod the container is found by its name."""
    parts = [part.replace("~1", "/").replace("~0", "~") for part in pointer.strip("/").split("/")]
    path = "".join(f"[{part}]" if part.isdigit() else "." + part.replace(".", r"\.") for part in parts)
    if container:
        path = re.sub(r"^(\.spec\.containers)\[\d+\]", rf'\1[?(@.name=="{container}")]', path)
    return quote("{" + path + "}")

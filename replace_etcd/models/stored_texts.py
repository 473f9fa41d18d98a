"""Finds the commands in the texts that releases up to 0.4.0 have stored, or that a worker of such a release sends.

Those releases wrote a remedy as a sentence, a colon, and commands separated by semicolons:

    the node is cordoned; uncordon it: kubectl uncordon node-1; replace-etcd start --user-cluster a

Only `shown_values` and `stored_failures` call this module, and only for a value that lacks its internal field.
"""

import re
import shlex

from replace_etcd.models.advice_text import printable
from replace_etcd.models.commands import Command, Kubectl, OurCommand, ShellLine
from replace_etcd.models.ending import Refusal
from replace_etcd.models.plan import Check, Plan
from replace_etcd.models.remedy import Parts, Remedy
from replace_etcd.models.result import one_line

# Our subcommands that act on a cluster. `command` adds the person's selectors to them.
_OF_A_CLUSTER = (
    "diagnose|plan|start|recover|take-over|approve|decline|resolve|abort|confirm-node-down"
    "|watch|status|list|doctor|discover|survey|audit|worker"
)
_PROGRAM = (
    r"(?:kubectl (?:-|[a-z-]+ )|temporal (?:workflow|operator|server) |etcd[cu]tl -"
    rf"|replace-etcd (?:-|(?:{_OF_A_CLUSTER}|lab|api|demo)\b))"
)
# A command's arguments: all up to `; ` or the end of the line. A `; ` in quotes or parentheses does not end them.
_ARGUMENTS = r"""(?:'[^'\n]*'|"(?:[^"\\\n]|\\.)*"|\([^()\n]*\)|;(?! )|[^;\n])*"""
_COMMAND = re.compile(rf"(?:^|(?<=[:;] )){_PROGRAM}{_ARGUMENTS}", re.MULTILINE)
_KUBECTL = re.compile(
    r"(?<![\w./-])kubectl(?= (?:-n|annotate|cordon|delete|describe|drain|get|label|patch|taint|uncordon) )"
)
_OURS = re.compile(rf"replace-etcd ({_OF_A_CLUSTER})(?![\w-])(.*)")
_QUOTED = re.compile(rf"`(replace-etcd (?:{_OF_A_CLUSTER})(?![\w-])[^`]*)`")


def lines(text: str) -> list[str | Command]:
    """Split a text into its lines of prose and its commands."""
    parts: list[str | Command] = []
    start = 0
    for match in _COMMAND.finditer(text):
        parts += _prose(text[start : match.start()])
        line = match[0]
        if line.count(")") > line.count("("):  # a refusal reads `NAME: EVIDENCE (REMEDY)`
            line = line.removesuffix(")")
        is_truncated = "…" in line  # a fleet truncates its replicas' reasons, and half a command is unsafe
        parts.append("…" if is_truncated else command(line))
        start = match.end()
    return [*parts, *_prose(text[start:])]


def stays(text: str) -> list[str | Command]:
    """Split an entry of `Situation.stays`. Only an entry that begins with `left in place: ` can have commands."""
    return lines(text) if text.startswith("left in place: ") else [text]


def without_commands(text: str) -> str:
    """Return the text up to its first command."""
    found = _COMMAND.search(text)
    return f"{text[: found.start()]}…" if found else text


def without_heading(reason: str) -> str:
    """Return the reason of a fleet's replica without its heading."""
    return reason.removeprefix("refused by the preflight: ")


def clauses(text: str) -> list[str]:
    """Return each clause and each command of a text, as `lines_of` of release 0.3.0 did."""
    parts = (line.split("; ") if isinstance(line, str) else [str(line)] for line in lines(text))
    return [printable(clause) for each in parts for clause in each]


def first_user_cluster(names: str) -> str:
    """Return `a` for `a, b, c`: a fleet names each finding after the user clusters that have it."""
    return names.partition(",")[0]


def is_command(line: str) -> bool:
    """Whether the whole line is a command."""
    return _COMMAND.fullmatch(line) is not None


def after_refusal(reason: str, plan: Plan | None) -> str:
    """Return a run's reason without the refusals of its plan, with which the reason begins."""
    if plan is None or not plan.refusals:
        return reason
    refusal = str(Refusal.by(plan.refusals))
    return reason.removeprefix(refusal).removeprefix(one_line(refusal)).removeprefix("; ")


def remedy(check: Check) -> Remedy:
    """Take the sentence, and the words that follow the commands, out of a check's remedy."""
    if not check.commands:
        return Remedy.of(_with_quotations(check.remedy))
    sentence, _, afterwards = check.remedy.partition(f": {'; '.join(check.commands)}")
    return Remedy.from_released(
        _with_quotations(sentence),
        [*map(command, check.commands)],
        _with_quotations(afterwards.removeprefix("; ")),
    )


def _with_quotations(sentence: str) -> Parts:
    return [command(piece) if number % 2 else piece for number, piece in enumerate(_QUOTED.split(sentence))]


def command(line: str) -> Command:
    """Parse a command line, so that it can be shown in the person's `Spelling`. In the plain one it is unchanged."""
    if (found := _our_command(line)) and str(found) == line:
        return found
    # Any other line stays text, except that each word `kubectl` becomes a command without arguments.
    first, *after_kubectl = _KUBECTL.split(line)
    return ShellLine(parts=[first, *(part for each in after_kubectl for part in (Kubectl(words=[]), each))])


def _our_command(line: str) -> OurCommand | None:
    match = _OURS.fullmatch(line)
    if match is None:
        return None
    try:
        words = shlex.split(match[2])
    except ValueError:  # a quotation is not closed
        return None
    arguments: list[str] = []
    options: dict[str, str | None] = {}
    for word in words:
        if word.startswith("--"):
            options[word] = None
        elif options:
            options[next(reversed(options))] = word
        else:
            arguments.append(word)
    return OurCommand(name=match[1], arguments=arguments, options=options)


def _prose(text: str) -> list[str]:
    return [stripped for line in text.splitlines() if (stripped := line.strip("; "))]

"""The one place at which a medium takes the values out of a check, a step or a situation. No I/O.

What releases up to 0.4.0 have stored, and what their workers send, has only strings. They are converted here, so the
renderers know only values. The loaded models stay as they were stored, because `--json` and the API pass them on.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from replace_etcd.compat import stored_texts
from replace_etcd.models.commands import Command
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Check
from replace_etcd.models.result import Progress, Step
from replace_etcd.models.situation import Situation
from replace_etcd.models.step_words import doing
from replace_etcd.models.way_out import WayOut

Line = str | Command
"""A line of prose, or a command, which has a line of its own."""


@dataclass(frozen=True)
class Account:
    """What has happened, what stays, and what is left to do; every medium keeps this order."""

    what_happened: str = ""
    """What has failed, and the cause in one sentence."""
    said: str = ""
    """The words of the tool that reported the failure."""
    findings: Sequence[Line] = ()
    stays: Sequence[Line] = ()
    remedies: Sequence[WayOut] = ()
    has_failed: bool = False


def account_of(told: Situation) -> Account:
    """Return the account of a run that waits or has ended."""
    stays = [line for each in told.stays for line in stored_texts.lines(each)]
    if failure := told.typed_failure:
        what_happened = f"{doing(failure.step)} failed: {failure.cause}" if failure.step else failure.cause
        return Account(what_happened, failure.said, failure.findings, stays, told.remedy, bool(failure.step))
    lines = stored_texts.lines(told.what_happened)
    first = lines[0] if lines and isinstance(lines[0], str) else ""
    return Account(first, "", lines[1:] if first else lines, stays, told.remedy, bool(told.step))


def account_of_progress(progress: Progress) -> Account:
    """Return why a run waits or has ended. A run of release 0.3.0 or older has only a reason."""
    return account_of(progress.situation or Situation(cause=progress.reason))


def account_of_failure(failure: Failure) -> Account:
    """Return the account of a failure alone."""
    return account_of(Situation(typed_failure=failure, remedy=failure.remedies))


def commands_of(way_out: WayOut) -> list[Command]:
    """Return the commands of a remedy."""
    return way_out.typed_commands or [*map(stored_texts.command, way_out.commands)]


def remedy_of(check: Check) -> WayOut:
    """Return the remedy of a check; its sentence is empty if the check has none."""
    if check.typed_remedy:
        return check.typed_remedy
    return stored_texts.remedy(check) if check.commands else WayOut.of(check.way_out)


def statements_of(check: Check) -> list[str]:
    """Return the statements of a check's evidence."""
    return check.typed_statements or [check.evidence]


def error_of(step: Step) -> str:
    """Return why a step has failed, without any command, for a place that shortens or wraps the text."""
    return stored_texts.without_commands(step.error)


def lines_of_text(text: str) -> list[Line]:
    """Return the lines of a text that has no typed field."""
    return stored_texts.lines(text)


def in_short(text: str) -> str:
    """Return a text that has no typed field, without any command."""
    return stored_texts.without_commands(text)

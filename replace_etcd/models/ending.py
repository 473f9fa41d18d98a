"""The statements with which a run holds or ends, and the released `reason` that is rendered from them. No I/O.

A reason is its statements joined by semicolons. A shortened reason must not show half a command, so each reason is
stored with an `Excerpt`: the range of the text before its first command.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self, TypedDict

from replace_etcd.models.failure import Failure, as_line
from replace_etcd.models.internal import Excerpt
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy

CHANGED_SINCE_APPROVAL = "the cluster has changed since the plan was approved"


class Refusal(Failure):
    """The checks of a plan that refuse. Each check has its own evidence and remedy."""

    checks: list[Check]

    @classmethod
    def by(cls, checks: Sequence[Check]) -> Self:
        """Return the failure of a plan with these refusals."""
        return cls(cause="refused by the preflight", checks=[*checks])

    def __str__(self) -> str:
        return f"{self.cause}: {as_line(*map(_Refused, self.checks))}"


@dataclass(frozen=True)
class _Refused:
    """Renders a refusing check in the released form `NAME: EVIDENCE (REMEDY)`."""

    check: Check

    @property
    def before_commands(self) -> str:
        check = self.check
        remedy = check.detailed_remedy or Remedy(sentence="" if check.commands else check.remedy)
        # A remedy without a command is shown whole.
        if len(remedy.before_commands) == len(check.remedy):
            return str(self)
        return f"{check.name}: {check.evidence} ({remedy.before_commands}"

    def __str__(self) -> str:
        return f"{self.check.name}: {self.check.evidence} ({self.check.remedy})"


@dataclass(frozen=True)
class Restoration:
    """What a rollback has achieved, and the changes that it has left in place."""

    achieved: str
    left: Sequence[Failure] = ()
    is_partial: bool = False
    """Whether `achieved` names a change that cannot be rolled back."""

    @property
    def heading(self) -> str:
        """The statement that comes before the list of the changes that are left."""
        return f"{self.achieved}, but:" if self.left else self.achieved

    def __str__(self) -> str:
        return f"{self.heading} {as_line(*self.left)}" if self.left else self.heading


Statement = str | Failure | Restoration


def as_failure(*statements: Statement) -> Failure:
    """Return one failure that has all these statements, and their remedies."""
    return Failure.of(*(_with_left(each) if isinstance(each, Restoration) else each for each in statements))


def _with_left(restoration: Restoration) -> Failure | str:
    if not restoration.left:
        return restoration.achieved
    return Failure.of(*restoration.left).prefixed(f"{restoration.achieved}, but")


@dataclass(frozen=True)
class Quotation:
    """A reason that is already rendered, with its excerpt. A text of a release up to 0.4.0 has no excerpt."""

    text: str
    excerpt: Excerpt | None

    @staticmethod
    def of(*statements: "Statement | Quotation") -> "Quotation":
        """Render these statements as one reason."""
        return Quotation(reason_from(*statements), excerpt_of(*statements))

    def after(self, prose: str) -> "Quotation":
        """Return the text with this prose before it."""
        return Quotation(prose + self.text, self.excerpt and (0, len(prose) + self.excerpt[1]))

    def __str__(self) -> str:
        return self.text


def reason_from(*statements: Statement | Quotation) -> str:
    """Render the `reason` of a result or a record. The failure of a step begins with the name of that step."""
    return as_line(*(f"{_step_of(each)}{each}" for each in statements))


class ReasonFields(TypedDict):
    """The two fields in which a model stores a reason."""

    reason: str
    excerpt: Excerpt | None


def reason_fields(*statements: Statement | Quotation) -> ReasonFields:
    """Return the fields `reason` and `excerpt` of a model."""
    return {"reason": reason_from(*statements), "excerpt": excerpt_of(*statements)}


def excerpt_of(*statements: Statement | Quotation) -> Excerpt | None:
    """Return the range of the reason before its first command; None if the reason quotes a text without an excerpt."""
    stated = [each for each in statements if str(each)]
    prose = []
    for each in stated:
        if isinstance(each, Quotation):
            if each.excerpt is None:
                return None
            before = each.text[: each.excerpt[1]]
        else:
            before = before_commands(each)
        prose.append(_step_of(each) + before)
        if len(before) < len(str(each)):
            break
    return (_length_of_heading(stated[0]) if stated else 0), len(as_line(*prose))


def before_commands(statement: Statement | Remedy) -> str:
    """Return the released text of a statement up to its first command; the whole text if it has none."""
    match statement:
        case Refusal():
            refusals = [_Refused(check) for check in statement.checks]
            return f"{statement.cause}: {_line_before_commands(refusals)}"
        case Failure():
            return as_line(statement.description, _line_before_commands(statement.remedies))
        case Restoration(left=left) if left:
            return f"{statement.heading} {_line_before_commands(left)}"
        case Remedy():
            return statement.before_commands
    return str(statement)


def in_short(statement: Statement) -> str:
    """Return a statement with an ellipsis in place of its commands, for an output that shortens or wraps text."""
    prose = before_commands(statement)
    return f"{prose}…" if len(prose) < len(str(statement)) else prose


def _line_before_commands(pieces: Sequence[Failure | Remedy | _Refused]) -> str:
    prose = []
    for each in pieces:
        prose.append(each.before_commands if isinstance(each, _Refused) else before_commands(each))
        if len(prose[-1]) < len(str(each)):
            break
    return as_line(*prose)


def _step_of(statement: Statement | Quotation) -> str:
    return f"{statement.step}: " if isinstance(statement, Failure) and statement.step else ""


def _length_of_heading(statement: Statement | Quotation) -> int:
    """Return the length of a leading `refused by the preflight: `, which a list of refusals leaves out."""
    if isinstance(statement, Quotation):
        return statement.excerpt[0] if statement.excerpt else 0
    return len(f"{statement.cause}: ") if isinstance(statement, Refusal) and not statement.step else 0

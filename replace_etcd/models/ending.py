"""The statements with which a run holds or ends, and the released `reason` that is rendered from them. No I/O."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from replace_etcd.models.failure import Failure, as_line
from replace_etcd.models.plan import Check


class Refusal(Failure):
    """The checks of a plan that refuse. Each check has its own evidence and remedy."""

    checks: list[Check]

    @classmethod
    def by(cls, checks: Sequence[Check]) -> Self:
        """Return the failure of a plan with these refusals."""
        return cls(cause="refused by the preflight", checks=[*checks])

    def __str__(self) -> str:
        refusals = [f"{check.name}: {check.evidence} ({check.way_out})" for check in self.checks]
        return f"{self.cause}: {as_line(*refusals)}"


@dataclass(frozen=True)
class Restoration:
    """What a rollback has achieved, and the changes that it has left in place."""

    achieved: str
    left: Sequence[Failure] = ()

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


def reason_from(*statements: Statement) -> str:
    """Render the `reason` of a result or a record. The failure of a step begins with the name of that step."""
    return as_line(
        *(f"{each.step}: {each}" if isinstance(each, Failure) and each.step else each for each in statements)
    )

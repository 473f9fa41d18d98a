"""A remedy as a value, so that each medium can render its commands, and tests can run them."""

from typing import Self

from replace_etcd.models import Message
from replace_etcd.models.commands import Command
from replace_etcd.models.internal import Internal

START_AGAIN = "start again"
RESOLVE_RETRY = "resolve retry"
"""What a person does instead of `START_AGAIN` while a run is held."""


class HeldWords(Message):
    """The words of a remedy for a run that is held, and so is continued instead of started again."""

    sentence: str
    afterwards: str = ""


class WayOut(Message):
    """The remedy for a problem: a sentence, the commands in their order, and what remains to be done afterwards.

    Each command is one line for a POSIX shell. No command may restart a survivor.
    """

    sentence: str
    commands: list[str] = []
    afterwards: str = ""
    typed_commands: Internal[list[Command]] = []
    """What `commands` was rendered from. Empty in a remedy that a release up to 0.4.0 has stored."""
    typed_hold: Internal[HeldWords | None] = None

    @classmethod
    def of(cls, sentence: str, *commands: Command, afterwards: str = "") -> Self:
        """Return a remedy with these commands."""
        lines = [str(each) for each in commands]
        return cls(sentence=sentence, commands=lines, afterwards=afterwards, typed_commands=[*commands])

    def then_start_again(self) -> Self:
        """Return the remedy with its last step: a new run, or the retry of the run that is held."""
        if self.commands:
            remedy = self.model_copy(update={"afterwards": f"then {START_AGAIN}"})
            return remedy.with_hold(afterwards=f"then {RESOLVE_RETRY}")
        remedy = self.model_copy(update={"sentence": f"{self.sentence}, then {START_AGAIN}"})
        return remedy.with_hold(sentence=f"{self.sentence}, then {RESOLVE_RETRY}")

    def with_hold(self, *, sentence: str = "", afterwards: str = "") -> Self:
        """Return the remedy with other words for a run that is held. A part that is not given stays the same."""
        held = HeldWords(sentence=sentence or self.sentence, afterwards=afterwards or self.afterwards)
        return self.model_copy(update={"typed_hold": held})

    def while_held(self) -> Self:
        """Return the remedy for a run that is held: no new run can start until that run has ended."""
        return self.model_copy(update=dict(self.typed_hold or {}))

    def __str__(self) -> str:
        text = f"{self.sentence}: {'; '.join(self.commands)}" if self.commands else self.sentence
        return f"{text}; {self.afterwards}" if self.afterwards else text

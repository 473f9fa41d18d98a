"""A remedy as a value, so that each medium can render its commands, and tests can run them."""

from collections.abc import Sequence
from itertools import takewhile
from typing import Any, Self

from replace_etcd.models import Message
from replace_etcd.models.commands import PLAIN, Command, Spelling
from replace_etcd.models.internal import Internal

START_AGAIN = "start again"
RESOLVE_RETRY = "resolve retry"
"""What a person does instead of `START_AGAIN` while a run is held."""
Parts = list[Command | str]
"""Prose, and the commands that it quotes. The parts follow one another without a separator."""
Sentence = str | Sequence[Command | str]


class HeldWords(Message):
    """The words of a remedy for a run that is held, and so is continued instead of started again."""

    sentence: str
    afterwards: str = ""
    typed_sentence: Internal[Parts] = []
    typed_afterwards: Internal[Parts] = []


class Remedy(Message):
    """What a person can do: a sentence, the commands in their order, and what remains to be done afterwards.

    Each command is one line for a POSIX shell. No command may restart a survivor.
    """

    sentence: str
    commands: list[str] = []
    afterwards: str = ""
    typed_commands: Internal[list[Command]] = []
    """What `commands` was rendered from. Empty in a remedy that a release up to 0.4.0 has stored."""
    typed_sentence: Internal[Parts] = []
    """What `sentence` was rendered from, if it quotes a command."""
    typed_afterwards: Internal[Parts] = []
    """What `afterwards` was rendered from, if it quotes a command."""
    typed_hold: Internal[HeldWords | None] = None

    @classmethod
    def of(cls, sentence: Sentence, *commands: Command, afterwards: Sentence = "") -> Self:
        """Return a remedy with these commands. A command among the parts of a sentence is quoted in backticks."""
        lines = [str(each) for each in commands]
        return cls(commands=lines, typed_commands=[*commands], **_fields(sentence, afterwards))

    @property
    def sentence_parts(self) -> Parts:
        """The sentence, for a longer sentence or another remedy."""
        return self.typed_sentence or [self.sentence]

    @property
    def afterwards_parts(self) -> Parts:
        """The same for what remains to be done."""
        return self.typed_afterwards or [self.afterwards]

    def introduced(self, words: str) -> Self:
        """Return the remedy with these words before its sentence."""
        return self.model_copy(update=_fields([words, *self.sentence_parts], self.afterwards_parts))

    def then_start_again(self) -> Self:
        """Return the remedy with its last step: a new run, or the retry of the run that is held."""
        parts = self.sentence_parts
        if self.commands:
            remedy = self.model_copy(update=_fields(parts, f"then {START_AGAIN}"))
            return remedy.with_hold(afterwards=f"then {RESOLVE_RETRY}")
        remedy = self.model_copy(update=_fields([*parts, f", then {START_AGAIN}"], self.afterwards_parts))
        return remedy.with_hold(sentence=[*parts, f", then {RESOLVE_RETRY}"])

    def with_afterwards(self, afterwards: Sentence) -> Self:
        """Return the remedy with other words for what remains to be done."""
        return self.model_copy(update=_fields(self.sentence_parts, afterwards))

    def with_hold(self, *, sentence: Sentence = "", afterwards: Sentence = "") -> Self:
        """Return the remedy with other words for a run that is held. A part that is not given stays the same."""
        held = HeldWords(**_fields(sentence or self.sentence_parts, afterwards or self.afterwards_parts))
        return self.model_copy(update={"typed_hold": held})

    def while_held(self) -> Self:
        """Return the remedy for a run that is held: no new run can start until that run has ended."""
        return self.model_copy(update=dict(self.typed_hold or {}))

    def with_quotations_in(self, spelling: Spelling) -> Self:
        """Return the remedy with the commands that its sentences quote in this spelling."""
        return self.model_copy(update=_fields(self.sentence_parts, self.afterwards_parts, spelling))

    @property
    def has_commands(self) -> bool:
        """Whether the remedy has a command, quoted or not."""
        return bool(self.commands or self.typed_sentence or self.typed_afterwards)

    @property
    def before_commands(self) -> str:
        """The released text up to its first command, quoted or not; the whole text if it has none."""
        if self.typed_sentence:
            return _leading_prose(self.typed_sentence)
        if self.commands:
            return f"{self.sentence}: "
        if self.typed_afterwards:
            return f"{self.sentence}; {_leading_prose(self.typed_afterwards)}"
        return str(self)

    def __str__(self) -> str:
        text = f"{self.sentence}: {'; '.join(self.commands)}" if self.commands else self.sentence
        return f"{text}; {self.afterwards}" if self.afterwards else text


def _fields(sentence: Sentence, afterwards: Sentence, spelling: Spelling = PLAIN) -> dict[str, Any]:
    """The released strings, and the parts of each string that quotes a command."""
    fields: dict[str, Any] = {}
    for name, words in (("sentence", sentence), ("afterwards", afterwards)):
        parts = [words] if isinstance(words, str) else [*words]
        fields[name] = "".join(
            each if isinstance(each, str) else f"`{each.line(spelling)}`" for each in parts
        )
        fields[f"typed_{name}"] = [] if all(isinstance(each, str) for each in parts) else parts
    return fields


def _leading_prose(parts: Parts) -> str:
    return "".join(map(str, takewhile(lambda each: isinstance(each, str), parts)))

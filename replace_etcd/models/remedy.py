"""A remedy as a value, so that each medium can render its parts and its commands, and tests can run the commands."""

from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import Any, Self

from pydantic import Field

from replace_etcd.models import Message
from replace_etcd.models.advice import Advice, Instruction, Parts, Sentence, parts_of, text_of
from replace_etcd.models.commands import PLAIN, Command, ShellLine, Spelling
from replace_etcd.models.in_words import as_sentence, capitalized
from replace_etcd.models.internal import Internal

__all__ = ["RESOLVE_RETRY", "START_AGAIN", "HeldWords", "Parts", "Remedy", "Sentence", "joined"]

START_AGAIN = "start again"
RESOLVE_RETRY = "resolve retry"
"""What a person does instead of `START_AGAIN` while a run is held."""


class HeldWords(Message):
    """The released strings of a remedy for a run that is held, and so is continued instead of started again."""

    sentence: str
    afterwards: str = ""
    sentence_with_commands: Internal[Parts] = Field(default=[], alias="typed_sentence")
    afterwards_with_commands: Internal[Parts] = Field(default=[], alias="typed_afterwards")


class Remedy(Message):
    """What a person can do: a sentence, the commands in their order, and what remains to be done afterwards.

    Each command is one line for a POSIX shell. No command may restart a survivor.
    """

    sentence: str
    commands: list[str] = []
    afterwards: str = ""
    full_advice: Internal[Advice | None] = Field(default=None, alias="typed_advice")
    """What the other fields were rendered from. None for a single plain action, and in releases up to 0.7.0."""
    command_values: Internal[list[Command]] = Field(default=[], alias="typed_commands")
    """What `commands` was rendered from. Empty in a remedy that a release up to 0.4.0 has stored."""
    sentence_with_commands: Internal[Parts] = Field(default=[], alias="typed_sentence")
    """What `sentence` was rendered from, if it quotes a command."""
    afterwards_with_commands: Internal[Parts] = Field(default=[], alias="typed_afterwards")
    """What `afterwards` was rendered from, if it quotes a command."""
    held_words: Internal[HeldWords | None] = Field(default=None, alias="typed_hold")

    @classmethod
    def of(
        cls,
        action: Sentence,
        *commands: Command,
        why: str = "",
        while_held: Sentence = "",
    ) -> Self:
        """Return the remedy of one action, worded as `Instruction` says. A command in `action` gets backticks."""
        step = Instruction(words=parts_of(action), commands=[*commands], while_held=parts_of(while_held))
        return cls.from_advice(Advice(steps=[step])).because(why)

    @classmethod
    def from_advice(cls, advice: Advice) -> Self:
        """Return the remedy with its released strings rendered from the advice."""
        commands = [command for step in advice.steps for command in step.commands]
        held = advice.with_each(_as_held)
        action = advice.steps[0]
        is_one_action = advice == Advice(steps=[Instruction(words=action.words, commands=action.commands)])
        return cls(
            commands=[*map(str, commands)],
            command_values=commands,
            full_advice=None if is_one_action else advice,
            held_words=None if held == advice else HeldWords(**_fields(*_released(held))),
            **_fields(*_released(advice)),
        )

    @classmethod
    def from_released(cls, sentence: Sentence, commands: Sequence[Command], afterwards: Sentence) -> Self:
        """Return a remedy whose parts are not known, because a release up to 0.4.0 has stored only its text."""
        return cls(
            commands=[*map(str, commands)], command_values=[*commands], **_fields(sentence, afterwards)
        )

    @property
    def advice(self) -> Advice:
        """The structured form. Without `full_advice`, `sentence` is the action, and `afterwards` an alternative."""
        if self.full_advice:
            return self.full_advice
        held = self.held_words or HeldWords(sentence="")
        action = Instruction(
            words=self.sentence_parts,
            commands=self.command_values or [ShellLine(parts=[each]) for each in self.commands],
            while_held=parts_of(held.sentence_with_commands or held.sentence),
        )
        rest = Instruction(
            words=self.afterwards_parts, while_held=parts_of(held.afterwards_with_commands or held.afterwards)
        )
        return Advice(steps=[action], otherwise=[rest] if self.afterwards else [])

    @property
    def action(self) -> str:
        """The words of the next action alone."""
        return self.advice.steps[0].text

    @property
    def sentence_parts(self) -> Parts:
        """The released sentence, with the commands that it quotes."""
        return self.sentence_with_commands or [self.sentence]

    @property
    def afterwards_parts(self) -> Parts:
        """The released text `afterwards`, with the commands that it quotes."""
        return self.afterwards_with_commands or [self.afterwards]

    def because(self, *clauses: str) -> Self:
        """Return the remedy with a sentence for each clause, before its other reasons."""
        why = [*dict.fromkeys([*map(as_sentence, filter(None, clauses)), *self.advice.why])]
        return self._with(why=why) if any(clauses) else self

    def then(self, action: Sentence, *commands: Command, while_held: Sentence = "") -> Self:
        """Return the remedy with a further step; unchanged if `action` is empty."""
        step = Instruction(words=parts_of(action), commands=[*commands], while_held=parts_of(while_held))
        return self._with(steps=[*self.advice.steps, step]) if step.words else self

    def then_start_again(self) -> Self:
        """Return the remedy with its last step: a new run, or the retry of the run that is held."""
        return self.then(START_AGAIN, while_held=RESOLVE_RETRY)

    def followed_by(self, *others: "Remedy") -> Self:
        """Return one remedy with the reasons and the steps of all, in their order and without duplicates."""
        every = [self.advice, *(each.advice for each in others)]
        return self._with(
            why=[*dict.fromkeys(why for each in every for why in each.why)],
            steps=_distinct([step for each in every for step in each.steps]),
            otherwise=_distinct([step for each in every for step in each.otherwise]),
        )

    def otherwise(self, clause: Sentence, *, while_held: Sentence = "") -> Self:
        """Return the remedy with an alternative, which begins with its condition; unchanged if `clause` is empty."""
        step = Instruction(words=parts_of(clause), while_held=parts_of(while_held))
        return self._with(otherwise=[*self.advice.otherwise, step]) if step.words else self

    def with_aid(self, caption: str, *commands: Command) -> Self:
        """Return the remedy with commands that only help with its action, such as one that shows a pod."""
        return self._with_action(commands=[*commands], caption=caption)

    def with_commands(self, *commands: Command) -> Self:
        """Return the remedy with the commands that carry out its action."""
        return self._with_action(commands=[*commands])

    def qualified(self, words: str) -> Self:
        """Return the remedy with these words at the end of its action."""
        return self._with_action(words=[*self.advice.steps[0].words, words])

    def _with_action(self, **fields: object) -> Self:
        action, *further = self.advice.steps
        return self._with(steps=[action.model_copy(update=fields), *further])

    def with_prose(self, change: Callable[[str], str]) -> Self:
        """Return the remedy with all its prose changed, such as to hide a password."""

        def changed(step: Instruction) -> Instruction:
            words = [change(each) if isinstance(each, str) else each for each in step.words]
            return step.model_copy(update={"words": words})

        advice = self.advice.with_each(changed)
        return self.from_advice(advice.model_copy(update={"why": [*map(change, advice.why)]}))

    def with_hold(self, *, sentence: Sentence = "", afterwards: Sentence = "") -> Self:
        """Return a remedy of a release up to 0.4.0 with other words for a run that is held."""
        held = HeldWords(**_fields(sentence or self.sentence_parts, afterwards or self.afterwards_parts))
        return self.model_copy(update={"held_words": held})

    def while_held(self) -> Self:
        """Return the remedy for a run that is held: no new run can start until that run has ended."""
        advice = self.full_advice and self.full_advice.with_each(_as_held)
        return self.model_copy(update={**dict(self.held_words or {}), "full_advice": advice})

    def with_quotations_in(self, spelling: Spelling) -> Self:
        """Return the remedy for display, with the commands that its sentences quote in this spelling."""
        advice = self.advice.with_each(
            lambda step: step.model_copy(update={"words": [text_of(step.words, spelling)]})
        )
        fields = _fields(self.sentence_parts, self.afterwards_parts, spelling)
        return self.model_copy(update={**fields, "full_advice": advice})

    @property
    def has_commands(self) -> bool:
        """Whether the remedy has a command, quoted or not."""
        return bool(self.commands or self.sentence_with_commands or self.afterwards_with_commands)

    @property
    def before_commands(self) -> str:
        """The released text up to its first command, quoted or not; the whole text if it has none."""
        if self.sentence_with_commands:
            return _leading_prose(self.sentence_with_commands)
        if self.commands:
            return f"{self.sentence}: "
        if self.afterwards_with_commands:
            return f"{self.sentence}; {_leading_prose(self.afterwards_with_commands)}"
        return str(self)

    def _with(self, **parts: object) -> Self:
        return self.from_advice(self.advice.model_copy(update=parts))

    def __str__(self) -> str:
        text = f"{self.sentence}: {'; '.join(self.commands)}" if self.commands else self.sentence
        return f"{text}; {self.afterwards}" if self.afterwards else text


def joined(remedies: Sequence[Remedy]) -> Remedy:
    """Return one or more remedies as one, in their order."""
    first, *others = remedies
    return first.followed_by(*others) if others else first


def _as_held(step: Instruction) -> Instruction:
    return step.model_copy(update={"words": step.while_held}) if step.while_held else step


def _distinct(steps: Sequence[Instruction]) -> list[Instruction]:
    """Merge steps with the same words, at the position of the last: "diagnose again" has to stay at the end."""
    by_words: dict[str, Instruction] = {}
    for step in steps:
        earlier = by_words.pop(step.text, step)
        commands = {str(command): command for command in (*earlier.commands, *step.commands)}
        by_words[step.text] = step.model_copy(update={"commands": [*commands.values()]})
    return [*by_words.values()]


def _released(advice: Advice) -> tuple[Parts, Parts]:
    """Return the released `sentence` and `afterwards`, between which programs print all commands.

    So `sentence` has the reasons and the steps up to the last one with a command, and `afterwards` has the rest.
    """
    with_commands = [number for number, step in enumerate(advice.steps, 1) if step.commands]
    split = max(with_commands, default=len(advice.steps))
    sentence = _joined(", then ", [step.words for step in advice.steps[:split]])
    if advice.why:
        sentence = [f"{advice.reason} ", *_capitalized(sentence)]
    if caption := advice.steps[split - 1].caption:
        sentence.append(f". {capitalized(caption)}")
    later = _joined(", ", [["then ", *step.words] for step in advice.steps[split:]])
    first, *others = [*filter(None, [later, *(each.words for each in advice.otherwise)])] or [[]]
    return sentence, _joined(". ", [first, *map(_capitalized, others)])


def _joined(separator: str, clauses: Sequence[Parts]) -> Parts:
    return [part for clause in clauses for part in (separator, *clause)][1:]


def _capitalized(parts: Parts) -> Parts:
    return [capitalized(parts[0]), *parts[1:]] if parts and isinstance(parts[0], str) else parts


def _fields(sentence: Sentence, afterwards: Sentence, spelling: Spelling = PLAIN) -> dict[str, Any]:
    """Return the fields `sentence` and `afterwards`, and for each its parts if it quotes a command."""
    fields: dict[str, Any] = {}
    for name, words in (("sentence", sentence), ("afterwards", afterwards)):
        parts = parts_of(words)
        fields[name] = text_of(parts, spelling)
        fields[f"{name}_with_commands"] = [] if all(isinstance(each, str) for each in parts) else parts
    return fields


def _leading_prose(parts: Parts) -> str:
    return "".join(map(str, takewhile(lambda each: isinstance(each, str), parts)))

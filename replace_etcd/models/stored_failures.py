"""Reads a failure that a release up to 0.4.0 has sent or stored, which is only a text.

Such a text is the message of a step's error, an entry of `left`, the `reason` of a run, or the `remedy` of a check.
"""

from replace_etcd.models import stored_news, stored_texts
from replace_etcd.models.commands import Command
from replace_etcd.models.failure import Failure, as_line
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.step_words import STEP_WORDS

NEW_VOLUME = "start again with --new-volume"


def failure_in(message: str) -> Failure:
    """Split a message into its statements and its remedies.

    In `a; b: COMMAND; c`, the cause is `a`. `b` with its command is the first remedy, and `c` is the second.
    """
    statements = list[str]()
    remedies = list[tuple[str, list[Command]]]()
    for line in stored_texts.lines(message):
        if isinstance(line, str) and remedies:
            remedies += [(clause.removesuffix(":"), []) for clause in line.split("; ")]
        elif isinstance(line, str):
            statements += line.split("; ")
        elif remedies:
            remedies[-1][1].append(line)
        elif statements:  # the first command takes the clause before it, unless that is the only clause
            statements[-1] = statements[-1].removesuffix(":")
            remedies.append((statements.pop() if statements[1:] else "run", [line]))
    if not remedies:
        return Failure(cause=message, recovered_member=stored_news.recovered_member(message))
    return Failure.of(*statements).with_remedies(
        *(Remedy.of(words, *commands) for words, commands in remedies)
    )


def failure_in_reason(reason: str) -> Failure:
    """Read the `reason` of a run, which may begin with the name of the step that has failed."""
    name, _, message = reason.partition(": ")
    if message and name in STEP_WORDS:
        return failure_in(message).model_copy(update={"step": name})
    return failure_in(reason)


def advice_in(why: str) -> Failure:
    """Read the `why` of a survey, which may be a remedy alone."""
    lines = stored_texts.lines(why)
    commands = [line for line in lines if not isinstance(line, str)]
    if not commands:
        return Failure(cause=why)
    sentence, *afterwards = [line for line in lines if isinstance(line, str)] or ["run"]
    remedy = Remedy.from_released(sentence.removesuffix(":"), commands, as_line(*afterwards))
    return Failure(cause="", remedies=[remedy])


def remedy_in(check: Check) -> Remedy:
    """Rebuild the remedy of a check, with the wording for a hold: "resolve retry" instead of "start again"."""
    remedy = stored_texts.remedy(check)
    held = remedy.with_hold(
        sentence=[*map(_while_held, remedy.sentence_parts)],
        afterwards=[*map(_while_held, remedy.afterwards_parts)],
    )
    return remedy if str(held.while_held()) == str(remedy) else held


def _while_held(words: Command | str) -> Command | str:
    if not isinstance(words, str):
        return words
    retried = words.replace("then start again", "then resolve retry")
    return retried.replace(NEW_VOLUME, f"resolve abandon and {NEW_VOLUME}")

"""Recognises a recovered member in the texts of releases up to 0.4.0, which had no field for that."""

import re

from replace_etcd.models.plan import Check
from replace_etcd.models.result import ReplacementResult, Step

_GOOD_NEWS = ("nothing is to be replaced: every member answers", "the member has recovered")
_ANSWERS_AGAIN = re.compile(r"member (\S+) \(\w*\) answers again")
_NONE_TO_REPLACE = re.compile(r"\d+ recovered|no failed replica was found")
_LEFT = "everything is restored, but: "


def is_good_news(check: Check) -> bool:
    """Whether a check refuses because the member answers."""
    return check.remedy.startswith(_GOOD_NEWS)


def recovered_member(error: str) -> str:
    """Return the member whose answer has ended a step with this error; empty for any other error."""
    found = _ANSWERS_AGAIN.fullmatch(error)
    return found[1] if found else ""


def news_of_replica(step: Step) -> str:
    """Return a message if the step stands for a fleet's replica whose member has recovered; otherwise empty."""
    replica, _, state = step.summary.rpartition(": ")
    if state != "recovered":
        return ""
    _, but, left = step.note.partition(_LEFT)
    return f"{replica or 'the member'} has recovered, and needs no replacement{but and f'; {but}{left}'}"


def has_none_to_replace(result: ReplacementResult) -> bool:
    """Whether the run of many replicas has found none that needs a replacement."""
    return _NONE_TO_REPLACE.fullmatch(result.reason) is not None

"""Binds an answer to the question that a page has shown. No I/O here.

The answer's update ID is `question/DEADLINE/...`, so a run can reject an answer to an earlier question.
"""

from datetime import datetime

PREFIX = "question/"
HAS_CHANGED = "the run has moved on since the page was shown; read the page again before you answer"


def question_id(deadline: datetime | None) -> str:
    """Return the ID of the question that has this deadline; `none` if the run has no open question."""
    return f"{deadline.timestamp():.6f}" if deadline else "none"


def update_id(question: str, unique: str) -> str:
    """Return the id of an update that only this question may accept."""
    return f"{PREFIX}{question}/{unique}"


def is_for_another_question(update: str, deadline: datetime | None) -> bool:
    """Whether the id of an update names a question, and that question is not the one with this deadline."""
    return update.startswith(PREFIX) and not update.startswith(update_id(question_id(deadline), ""))

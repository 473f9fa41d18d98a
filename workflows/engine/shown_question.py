"""Rejects an answer from a page that showed another question than the open one."""

from datetime import datetime

from temporalio import workflow
from temporalio.exceptions import ApplicationError

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.shown_question import HAS_CHANGED, is_for_another_question


def must_be_shown(deadline: datetime | None) -> None:
    """For the validator of an update; `deadline` is that of the open question, if there is one."""
    update = workflow.current_update_info()
    if update and is_for_another_question(update.id, deadline):
        raise ApplicationError(HAS_CHANGED)

"""Validates the input of a workflow.

If Temporal's SDK decoded invalid input, the first workflow task would fail and be retried forever. Validating the input
here fails the workflow at once, with a message that names the field.
"""

from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError
from temporalio import workflow
from temporalio.exceptions import ApplicationError

with workflow.unsafe.imports_passed_through():
    from replace_etcd.runs.web_ui import invalid_input

M = TypeVar("M", bound=BaseModel)


def accept(kind: type[M], submitted: Any) -> M:
    """Return the validated input, or raise `InvalidInput` with each invalid field and how to correct it."""
    try:
        return kind.model_validate(submitted)
    except ValidationError as error:
        reason = invalid_input(error, kind)
        raise ApplicationError(reason, type="InvalidInput", non_retryable=True) from None

"""Takes every answer as a signal, too: `tctl` has no updates, and the Web UI offers the signal first.

A signal passes the update's checks. Its sender hears no rejection, so the run shows the rejection and audits it.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from pydantic import ValidationError
from temporalio import workflow
from temporalio.exceptions import ApplicationError

from workflows.engine import versions
from workflows.engine.audit import AuditTrail

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models import Input
    from replace_etcd.models.audit import EventKind
    from replace_etcd.temporal.details import invalid_answer

LONGEST_REJECTION = 1000


class Update(NamedTuple):
    """The argument, the validator and the handler of one update."""

    argument: type[Input]
    validate: Callable[[Any], None]
    handle: Callable[..., Awaitable[object]]


class AnswerSignals:
    """The signal handlers of one run."""

    def __init__(self, audit: AuditTrail, changed: Callable[[], None]) -> None:
        self._audit = audit
        self._changed = changed
        self.rejection = ""
        """Why the last signal was rejected; empty once a signal is accepted."""

    def listen(self, updates: Mapping[str, Update]) -> None:
        """Take a signal for each of these updates, also those signals that have arrived already."""
        for name, update in updates.items():
            workflow.set_signal_handler(name, partial(self._receive, name, update))

    async def _receive(self, name: str, update: Update, data: Any = None, *_: Any) -> None:
        if not versions.signals_are_answers():
            return
        by = ""
        try:
            answer = update.argument.model_validate({} if data is None else data)
            by = getattr(answer, "by", "") or getattr(answer, "approver", "")
            update.validate(answer)
        except ValidationError as error:
            self._reject(name, by, invalid_answer(error, update.argument, name, workflow.info().workflow_id))
        except ApplicationError as error:
            self._reject(name, by, error.message)
        else:
            self.rejection = ""
            await update.handle(answer)

    def _reject(self, name: str, by: str, why: str) -> None:
        why = why[:LONGEST_REJECTION]
        self.rejection = f"the signal {name} was rejected: {why}"
        self._audit.note(EventKind.REJECTED, update=name, by=by, why=why)
        self._audit.deliver()
        self._changed()

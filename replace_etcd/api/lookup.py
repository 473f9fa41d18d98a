"""Finds replacements by run id, workflow id or user cluster.

Lists and audit details come from the audit database, which keeps them for years. A single run is also looked up in
Temporal, because only Temporal knows whether it is still running.
"""

from __future__ import annotations

import asyncio
import io
import re
from dataclasses import dataclass

from temporalio.client import WorkflowExecutionDescription, WorkflowExecutionStatus
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.api.problems import Problem, not_found, unavailable
from replace_etcd.api.services import Services
from replace_etcd.audit.spreadsheet import write_csv
from replace_etcd.audit.store import AuditStore, AuditUnavailable, BadCursor
from replace_etcd.audit.views import Filters, Page, ReplacementDetails
from replace_etcd.audit.year import Year, year_of
from replace_etcd.models import recovery
from replace_etcd.temporal import replacements

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
TEMPORAL_TIMEOUT_SECONDS = 5.0


@dataclass(frozen=True)
class FoundRun:
    """One run, with Temporal's description and the audit's details; at least one of the two is set."""

    workflow_id: str
    run_id: str
    described: WorkflowExecutionDescription | None
    details: ReplacementDetails | None

    @property
    def is_recovery(self) -> bool:
        """Whether the run is a recovery, and not a replacement."""
        if self.described is not None:
            return self.described.workflow_type == recovery.WORKFLOW_TYPE
        return self.details is not None and bool(self.details.replacement.action)

    @property
    def is_running(self) -> bool:
        """Whether Temporal reports the run as running."""
        return self.described is not None and self.described.status is WorkflowExecutionStatus.RUNNING


async def list_page(services: Services, filters: Filters, limit: int, cursor: str | None) -> Page:
    """One page of the list of replacements, by default of all admin clusters."""
    _check(services, filters)
    try:
        return await services.audit.ask(lambda store: store.list(filters, limit=limit, cursor=cursor))
    except BadCursor as error:
        raise Problem(422, "bad-cursor", str(error)) from None
    except AuditUnavailable as error:
        raise unavailable(str(error)) from error


async def find_year(services: Services, number: int, filters: Filters) -> Year:
    """The summary of one year's replacements."""
    _check(services, filters)
    try:
        return await services.audit.ask(lambda store: year_of(store, number, filters))
    except AuditUnavailable as error:
        raise unavailable(str(error)) from error


async def find_table(services: Services, filters: Filters) -> str:
    """Every replacement that matches, as CSV."""
    _check(services, filters)

    def write(store: AuditStore) -> str:
        target = io.StringIO(newline="")
        write_csv(target, store.each(filters))
        return target.getvalue()

    try:
        return await services.audit.ask(write)
    except AuditUnavailable as error:
        raise unavailable(str(error)) from error


def _check(services: Services, filters: Filters) -> None:
    """Refuse a filter for an unknown admin cluster, because no replacement could match it."""
    if filters.admin_cluster:
        services.of(filters.admin_cluster)


async def find_details(services: Services, name: str) -> ReplacementDetails:
    """The details of a replacement from the audit; 404 if the audit does not have it."""
    wanted = name if UUID.fullmatch(name) else replacements.workflow_id_of(name)
    try:
        details = await services.audit.ask(lambda store: store.show(store.find(wanted) or ""))
    except AuditUnavailable as error:
        raise unavailable(str(error)) from error
    if details is None:
        raise not_found(f"the audit has no replacement {name}; GET /v1/replacements lists all")
    return details


async def find(services: Services, name: str) -> FoundRun:
    """The run with this id, or the newest run of a workflow id or user cluster; 404 if there is none.

    If Temporal does not answer, the run is returned only if the audit has recorded its end; otherwise the response is
    503.
    """
    errors: list[str] = []
    details = await _find_details(services, name, errors)
    described = await _describe(services, name, details, errors)
    if described is not None and (details is None or details.replacement.run_id != described.run_id):
        details = await _find_details(services, described.run_id, errors)
    if described is not None:
        return FoundRun(described.id, described.run_id, described, details)
    if details is not None and not (errors and details.replacement.outcome is None):
        return FoundRun(details.replacement.workflow_id, details.replacement.run_id, None, details)
    if errors:
        raise unavailable("; ".join(dict.fromkeys(errors)))
    raise not_found(f"there is no replacement {name}; GET /v1/replacements lists all")


def admin_cluster_of(services: Services, found: FoundRun) -> str:
    """The name of the admin cluster whose worker executes the run; empty if it is unnamed or Temporal lacks the run."""
    task_queue = found.described.task_queue if found.described else None
    return next((name for name, its in services.task_queues.items() if its == task_queue), "")


async def _find_details(services: Services, name: str, errors: list[str]) -> ReplacementDetails | None:
    try:
        return await find_details(services, name)
    except Problem as problem:
        if problem.status != 404:
            errors.append(problem.detail)
        return None


async def _describe(
    services: Services, name: str, details: ReplacementDetails | None, errors: list[str]
) -> WorkflowExecutionDescription | None:
    """Temporal's description of the run; None if it is not found, cannot be read, or is of another workflow type."""
    run_id = name if UUID.fullmatch(name) else None
    try:
        async with asyncio.timeout(TEMPORAL_TIMEOUT_SECONDS):
            if run_id is None:
                workflow_id: str | None = replacements.workflow_id_of(name)
            elif details is not None:
                workflow_id = details.replacement.workflow_id
            else:
                workflow_id = await _workflow_of(services, run_id)
            if workflow_id is None:
                return None
            described = await services.client.get_workflow_handle(workflow_id, run_id=run_id).describe()
    except (RPCError, TimeoutError) as error:
        if not (isinstance(error, RPCError) and error.status is RPCStatusCode.NOT_FOUND):
            errors.append(f"Temporal does not answer: {error or 'timeout'}")
        return None
    return described if described.workflow_type in replacements.WORKFLOWS else None


async def _workflow_of(services: Services, run_id: str) -> str | None:
    """Search Temporal for the workflow id of a run that is not in the audit."""
    query = f"{replacements.OF_WORKFLOWS} AND RunId = '{run_id}'"
    async for run in services.client.list_workflows(query, limit=1):
        return run.id
    return None

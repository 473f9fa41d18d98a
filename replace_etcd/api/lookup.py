"""Finds replacements by what a client calls them.

Lists and audits come from the audit database, which keeps them for years. A single run is looked up in Temporal as
well, which alone knows whether it is still running.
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
from replace_etcd.temporal import replacements

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
TEMPORAL_TIMEOUT_SECONDS = 5.0


@dataclass(frozen=True)
class Found:
    """One run, as Temporal describes it and as the audit has it; at least one of both knows it."""

    workflow_id: str
    run_id: str
    described: WorkflowExecutionDescription | None
    story: ReplacementDetails | None

    @property
    def is_running(self) -> bool:
        """Whether Temporal reports it as running."""
        return self.described is not None and self.described.status is WorkflowExecutionStatus.RUNNING


async def list_page(services: Services, filters: Filters, limit: int, cursor: str | None) -> Page:
    """A page of the list, by default of all admin clusters."""
    _check(services, filters)
    try:
        return await services.audit.ask(lambda store: store.list(filters, limit=limit, cursor=cursor))
    except BadCursor as error:
        raise Problem(422, "bad-cursor", str(error)) from None
    except AuditUnavailable as error:
        raise unavailable(str(error)) from error


async def find_year(services: Services, number: int, filters: Filters) -> Year:
    """The replacements of a year."""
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
    """Refuse an admin cluster that is not known: nothing would match."""
    if filters.admin_cluster:
        services.of(filters.admin_cluster)


async def find_story(services: Services, name: str) -> ReplacementDetails:
    """A replacement in the audit."""
    wanted = name if UUID.fullmatch(name) else replacements.workflow_id_of(name)
    try:
        story = await services.audit.ask(lambda store: store.show(store.find(wanted) or ""))
    except AuditUnavailable as error:
        raise unavailable(str(error)) from error
    if story is None:
        raise not_found(f"the audit has no replacement {name}; GET /v1/replacements lists all")
    return story


async def find(services: Services, name: str) -> Found:
    """The run with this id, or the newest run of a workflow id or user cluster; 404 if there is none.

    If Temporal does not answer, a run counts as ended only if the audit has its end; otherwise this is 503.
    """
    errors: list[str] = []
    story = await _find_story(services, name, errors)
    described = await _describe(services, name, story, errors)
    if described is not None and (story is None or story.replacement.run_id != described.run_id):
        story = await _find_story(services, described.run_id, errors)
    if described is not None:
        return Found(described.id, described.run_id, described, story)
    if story is not None and not (errors and story.replacement.outcome is None):
        return Found(story.replacement.workflow_id, story.replacement.run_id, None, story)
    if errors:
        raise unavailable("; ".join(dict.fromkeys(errors)))
    raise not_found(f"there is no replacement {name}; GET /v1/replacements lists all")


def admin_cluster_of(services: Services, found: Found) -> str:
    """The name of the one whose worker carries out a run that Temporal knows; empty if it has none."""
    task_queue = found.described.task_queue if found.described else None
    return next((name for name, its in services.task_queues.items() if its == task_queue), "")


async def _find_story(services: Services, name: str, errors: list[str]) -> ReplacementDetails | None:
    try:
        return await find_story(services, name)
    except Problem as problem:
        if problem.status != 404:
            errors.append(problem.detail)
        return None


async def _describe(
    services: Services, name: str, story: ReplacementDetails | None, errors: list[str]
) -> WorkflowExecutionDescription | None:
    """The run in Temporal; None for a workflow of another type."""
    run_id = name if UUID.fullmatch(name) else None
    try:
        async with asyncio.timeout(TEMPORAL_TIMEOUT_SECONDS):
            if run_id is None:
                workflow_id: str | None = replacements.workflow_id_of(name)
            elif story is not None:
                workflow_id = story.replacement.workflow_id
            else:
                workflow_id = await _workflow_of(services, run_id)
            if workflow_id is None:
                return None
            described = await services.client.get_workflow_handle(workflow_id, run_id=run_id).describe()
    except (RPCError, TimeoutError) as error:
        if not (isinstance(error, RPCError) and error.status is RPCStatusCode.NOT_FOUND):
            errors.append(f"Temporal does not answer: {error or 'timeout'}")
        return None
    return described if described.workflow_type == replacements.WORKFLOW else None


async def _workflow_of(services: Services, run_id: str) -> str | None:
    """The workflow id of a run that is not in the audit."""
    query = f"WorkflowType = '{replacements.WORKFLOW}' AND RunId = '{run_id}'"
    async for run in services.client.list_workflows(query, limit=1):
        return run.id
    return None

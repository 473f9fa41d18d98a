"""Finds replacements by run id, workflow id or user cluster.

Lists and audit details come from the audit database, which keeps them for years. A single run is also looked up in
Temporal, because only Temporal knows whether it is still running.
"""

import asyncio
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from http import HTTPStatus

from temporalio.client import WorkflowExecutionDescription
from temporalio.service import RPCError

from replace_etcd.api.problems import Problem, not_found, unavailable
from replace_etcd.api.services import Services, temporal_errors
from replace_etcd.audit.store import AuditStore, AuditUnavailable, BadCursor
from replace_etcd.audit.views import Filters, Page, ReplacementDetails
from replace_etcd.models import kinds
from replace_etcd.models.failure import Failure
from replace_etcd.runs.view import FoundRun, RunView, read_run
from replace_etcd.temporal import any_id, replacements, upgrades

UUID = any_id.UUID
SHORT_ID = re.compile(r"[0-9a-f]{4}[-0-9a-f]{0,31}", re.IGNORECASE)
TEMPORAL_TIMEOUT_SECONDS = 5.0 + any_id.TIMEOUT.total_seconds()
SHOW_SECONDS = 10.0


async def list_page(services: Services, filters: Filters, limit: int, cursor: str | None) -> Page:
    """One page of the list of replacements, by default of all admin clusters."""
    return await filtered(services, filters, lambda store: store.list(filters, limit=limit, cursor=cursor))


async def filtered[T](services: Services, filters: Filters, question: Callable[[AuditStore], T]) -> T:
    """Ask the audit. A filter for an unknown admin cluster is refused, because no replacement could match it."""
    if filters.admin_cluster:
        # Called only to raise a 422 for an unknown name.
        services.of(filters.admin_cluster)
    try:
        return await services.ask(question)
    except BadCursor as error:
        raise Problem(422, "bad-cursor", str(error)) from None


def is_user_cluster(name: str) -> bool:
    """Whether a name can be a user cluster. A UUID is a run id or a workflow id."""
    return replacements.is_user_cluster(name) and not UUID.fullmatch(name)


async def whole_id(services: Services, name: str) -> str:
    """The id of the run that begins with `name`, as lists shorten it; else `name`. A namespace with runs prevails."""

    def matches(store: AuditStore) -> Sequence[str]:
        if store.list(Filters(user_cluster=name, plans=True), limit=1).items:
            return []
        return [found] if (found := store.find(name)) else store.runs_beginning_with(name)

    try:
        found = await services.audit.ask(matches) if SHORT_ID.fullmatch(name) else []
    except AuditUnavailable:  # Temporal may still know a namespace with this name
        return name
    if len(found) > 1:
        several = f"the ids of several runs begin with {name}; name one of these: {', '.join(found)}"
        raise Problem(422, "invalid-input", several)
    return found[0] if found else name


async def find_details(services: Services, name: str) -> ReplacementDetails:
    """The details of a replacement from the audit; 404 if the audit does not have it."""
    chosen, wanted = _in_admin_cluster(services, name)

    def newest_run(store: AuditStore) -> ReplacementDetails | None:
        usual = [replacements.workflow_id_of(wanted, chosen.admin_cluster)]
        is_name = is_user_cluster(wanted)
        newest = is_name and store.newest_of(wanted, chosen.admin_cluster, usual, kinds=[kinds.REPLACEMENT])
        if newest:
            return store.show(newest)
        found = store.show(store.find(wanted) or "")
        if found is None or wanted not in (found.replacement.run_id, found.replacement.workflow_id):
            return None  # the store also matches prefixes of run ids, which a namespace must not do
        is_elsewhere = is_user_cluster(wanted) and found.replacement.admin_cluster != chosen.admin_cluster
        return None if is_elsewhere else found

    details = await services.ask(newest_run)
    if details is None:
        raise not_found(f"the audit has no replacement {name}; GET /v1/replacements lists all")
    return details


async def find(services: Services, name: str) -> FoundRun:
    """The run with this id, or the newest run of a workflow id or user cluster; 404 if there is none.

    If Temporal does not answer, the run is returned only if the audit has recorded its end; otherwise the response is
    503.
    """
    errors: list[str] = []
    details = await _find_details(services, name, errors) if UUID.fullmatch(name) else None
    if found := await _describe(services, name, details, errors):
        described, run_id = found
        if details is None or details.replacement.run_id != run_id:
            details = await _find_details(services, run_id, errors)
        return FoundRun(described.id, run_id, described, details)
    details = details or await _find_details(services, name, errors)
    if details is not None and not (errors and details.replacement.outcome is None):
        return _in_audit(details)
    if errors:
        raise unavailable(Failure.of(*dict.fromkeys(errors)))
    raise not_found(f"there is no replacement {name}; GET /v1/replacements lists all")


async def read(services: Services, found: FoundRun) -> RunView:
    """The state of a run; 503 if Temporal returns an error."""
    async with temporal_errors():
        return await read_run(services.client, found, admin_cluster_of(services, found))


async def show(services: Services, name: str) -> RunView:
    """The state of a run for its page, which shows the last recorded state while Temporal is down."""
    try:
        found = await find(services, name)
        async with asyncio.timeout(SHOW_SECONDS):
            run = await read(services, found)
    except TimeoutError:
        outage = unavailable("Temporal does not answer")
    except Problem as problem:
        if problem.status != HTTPStatus.SERVICE_UNAVAILABLE:
            raise
        outage = problem
    else:
        if found.described or run.view.outcome:
            return run
        return replace(run, outage="Temporal does not have this run")
    try:
        details = await find_details(services, name)
    except Problem:
        raise outage from None
    return replace(await read(services, _in_audit(details)), outage=outage.detail)


def _in_audit(details: ReplacementDetails) -> FoundRun:
    return FoundRun(details.replacement.workflow_id, details.replacement.run_id, None, details)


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
) -> tuple[WorkflowExecutionDescription, str] | None:
    """Temporal's description of the run, and its id in the audit; None if it is not found, or cannot be read."""
    try:
        async with asyncio.timeout(TEMPORAL_TIMEOUT_SECONDS):
            found = await _in_temporal(services, name, details)
            if found is None:
                return None
            last = await upgrades.last_of_chain(services.client, found)
            return last, await upgrades.audited_as(services.client, last)
    except (RPCError, TimeoutError) as error:
        errors.append(f"Temporal does not answer: {str(error) or 'timeout'}")
        return None


async def _in_temporal(
    services: Services, name: str, details: ReplacementDetails | None
) -> WorkflowExecutionDescription | None:
    if details is not None and details.replacement.run_id == name:
        return await any_id.describe(services.client, details.replacement.workflow_id, name)
    services, name = _in_admin_cluster(services, name)
    if is_user_cluster(name) and (
        found := await replacements.of_user_cluster(
            services.client, name, services.admin_cluster, services.task_queue, [kinds.REPLACEMENT]
        )
    ):
        return found
    return await any_id.with_id(services.client, name, services.task_queue)


def _in_admin_cluster(services: Services, name: str) -> tuple[Services, str]:
    """Split `ADMIN_CLUSTER/USER_CLUSTER`; any other name belongs to the default admin cluster."""
    admin_cluster, slash, user_cluster = name.partition("/")
    if slash and admin_cluster in services.task_queues:
        return services.of(admin_cluster), user_cluster
    return services, name

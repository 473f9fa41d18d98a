"""Keeps the worker's namespace usable while the worker runs, because Temporal can lose its database.

While all is well, the upkeep only reads, sends only requests that every worker may send, and logs nothing.
"""

import asyncio
from contextlib import suppress
from itertools import count

import structlog
from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.settings import Settings
from replace_etcd.temporal import requirements, service

CHECK_SECONDS = 10.0
"""How often the namespace is read. The SDK ends a worker whose namespace has been missing for a minute."""
CHECKS_PER_RESTORE = 3
"""Often enough that a missing search attribute is registered again before a command stops waiting."""


async def namespace_id(client: Client) -> str | None:
    """Return the namespace's ID; empty if Temporal has no such namespace, and None if Temporal does not say.

    A namespace that is created again gets a new ID. Unlike the cluster's ID, it stays the same after a failover.
    """
    request = DescribeNamespaceRequest(namespace=client.namespace)
    try:
        described = await client.workflow_service.describe_namespace(request, timeout=requirements.TIMEOUT)
    except RPCError as error:
        return "" if error.status is RPCStatusCode.NOT_FOUND else None
    return described.namespace_info.id


class Upkeep:
    """Restores what the worker has written into its namespace, and notices the loss of that namespace."""

    def __init__(self, client: Client, settings: Settings) -> None:
        self._client = client
        self._settings = settings
        self._problems: list[str] = []

    async def until_lost(self, known_id: str | None, *, has_schedule: bool) -> None:
        """Keep the search attributes, and the Schedule if the worker has one, until the namespace is lost."""
        for number in count(1):
            await asyncio.sleep(CHECK_SECONDS)
            found_id = await namespace_id(self._client)
            if found_id is None:  # an outage, which the SDK reports
                continue
            known_id = known_id or found_id
            if not found_id or found_id != known_id:
                return
            if number % CHECKS_PER_RESTORE == 0:
                attribute_problem = await self._restore_search_attributes()
                self._report(attribute_problem, await self._restore_schedule() if has_schedule else None)

    async def until_prepared(self) -> None:
        """Wait until the namespace exists and has the search attributes. An operator may have to create both."""
        while True:
            try:
                if await namespace_id(self._client) is not None:
                    await service.prepare_namespace(self._client)
                    self._report()
                    return
            except service.NotReady as error:
                self._report(str(error))
            await asyncio.sleep(CHECK_SECONDS)

    async def _restore_search_attributes(self) -> str | None:
        """Return the problem, if any. The query comes first, because not every identity may list the attributes."""
        try:
            if not await requirements.can_be_searched(self._client):
                await service.register_search_attributes(self._client)
        except service.NotReady as error:
            return str(error)
        return None

    async def _restore_schedule(self) -> str | None:
        """Return the problem, if any. A Schedule that exists is not written: somebody may have changed it."""
        settings = self._settings
        with suppress(RPCError):  # the next check tries again
            if not await service.has_schedule(self._client, settings.admin_cluster):
                return await service.ensure_schedule(
                    self._client,
                    settings.task_queue,
                    settings.janitor_interval_seconds,
                    settings.admin_cluster,
                )
        return None

    def _report(self, *found: str | None) -> None:
        """Log each problem once, for as long as it lasts."""
        problems = [*filter(None, found)]
        for problem in problems:
            if problem not in self._problems:
                structlog.get_logger().warning("Temporal lacks what the runs need", reason=problem)
        self._problems = problems

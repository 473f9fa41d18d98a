"""Shell completion of user clusters, from the newest replacements that Temporal lists.

If Temporal does not answer quickly, nothing is completed and nothing is printed. Local mode completes nothing: its
Temporal runs only during a command.
"""

from __future__ import annotations

import asyncio
import contextlib
import os

from replace_etcd.cli import invocation

TIMEOUT_SECONDS = 1.5
MAX_REPLACEMENTS = 200


def user_clusters(incomplete: str) -> list[str]:
    """User clusters with a replacement, running or ended."""
    return _complete(incomplete, "")


def running(incomplete: str) -> list[str]:
    """User clusters with a running replacement, since only a running replacement accepts an answer."""
    return _complete(incomplete, " AND ExecutionStatus = 'Running'")


def _complete(incomplete: str, condition: str) -> list[str]:
    if invocation.is_local():
        return []
    found: list[str] = []
    with (
        contextlib.suppress(Exception),
        open(os.devnull, "w") as nowhere,
        contextlib.redirect_stderr(nowhere),
    ):
        found = _list_user_clusters(condition)
    return [name for name in found if name.startswith(incomplete)]


def _list_user_clusters(condition: str) -> list[str]:
    # Every command imports this module, and `diagnose` starts faster without Temporal's SDK.
    from replace_etcd.temporal import replacements, search_attributes, service  # noqa: PLC0415

    async def query() -> list[str]:
        client = await service.connect()
        runs = client.list_workflows(f"{replacements.OF_WORKFLOWS}{condition}", limit=MAX_REPLACEMENTS)
        names = [run.typed_search_attributes.get(search_attributes.USER_CLUSTER) async for run in runs]
        return list(dict.fromkeys(name for name in names if name))

    return asyncio.run(asyncio.wait_for(query(), TIMEOUT_SECONDS))

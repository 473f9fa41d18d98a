"""Lists the etcd StatefulSets that the worker may read, each with any reason why its members cannot be replaced."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field

from replace_etcd.kubernetes.cluster import STATEFUL_SET
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.models.errors import Forbidden
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox

NAMESPACES_AT_ONCE = 16
NAMED = 10  # how many namespaces a message names
GRANT = "grant list on statefulsets"
Describe = Callable[[Toolbox, StatefulSet, bool], Awaitable[HostedEtcd | None]]
"""A function that describes the etcd in a StatefulSet, with any obstacle to a replacement; None if there is no etcd.

If its third argument is true, it also execs into a pod to look for an etcd that the manifest does not show.
"""


@dataclass
class Seen:
    """What was read. In the namespaces of `only_one` only the configured StatefulSet was readable, in `none` none."""

    stateful_sets: list[StatefulSet] = field(default_factory=list)
    only_one: list[str] = field(default_factory=list)
    none: list[str] = field(default_factory=list)


async def find_etcds(
    tools: Toolbox, namespace: str | None, describe: Describe
) -> tuple[list[tuple[HostedEtcd, StatefulSet]], list[str]]:
    """Return each etcd with its StatefulSet, and messages about what the worker has no permission to read.

    Without `namespace`, the whole cluster is searched, or the namespaces in the settings if that is forbidden.
    """
    stateful_sets, not_seen = await _stateful_sets(tools, namespace)
    found = [(etcd, one) for one in stateful_sets if (etcd := await describe(tools, one, False))]
    if namespace and not found:
        found = [(etcd, one) for one in stateful_sets if (etcd := await describe(tools, one, True))]
    return sorted(found, key=lambda each: (each[0].namespace, each[0].name)), not_seen


async def _stateful_sets(tools: Toolbox, namespace: str | None) -> tuple[list[StatefulSet], list[str]]:
    namespaces = [namespace] if namespace else tools.settings.namespaces
    if namespace is None:
        try:
            return await _list(tools, None), []
        except Forbidden:
            if not namespaces:
                remedy = f"{GRANT}, set REPLACE_ETCD_NAMESPACES, or name a namespace with --user-cluster"
                return [], [f"StatefulSets may not be listed cluster-wide: {remedy}"]
    return await _in_namespaces(tools, namespaces)


async def _list(tools: Toolbox, namespace: str | None) -> list[StatefulSet]:
    return [one async for page in tools.cluster.pages(STATEFUL_SET, namespace) for one in page]


async def _in_namespaces(tools: Toolbox, namespaces: list[str]) -> tuple[list[StatefulSet], list[str]]:
    """List the StatefulSets in each namespace. If listing is forbidden, get the StatefulSet named in the settings."""
    name, seen, at_once = tools.settings.stateful_set, Seen(), asyncio.Semaphore(NAMESPACES_AT_ONCE)

    async def read(namespace: str) -> None:
        async with at_once:
            try:
                seen.stateful_sets += await _list(tools, namespace)
            except Forbidden:
                try:
                    one = await tools.cluster.get(STATEFUL_SET, name, namespace)
                except Forbidden:
                    seen.none.append(namespace)
                else:
                    seen.stateful_sets += [one] if one else []
                    seen.only_one.append(namespace)

    await gather(*(read(namespace) for namespace in namespaces))
    only_one, none = some_of(seen.only_one), some_of(seen.none)
    not_seen = [f"only StatefulSet {name} may be read in {only_one}: {GRANT}"] * bool(only_one)
    not_seen += [f"no StatefulSet may be read in {none}: check the name, or {GRANT}"] * bool(none)
    return seen.stateful_sets, not_seen


def some_of(namespaces: Collection[str]) -> str:
    """Return the namespaces as a comma-separated text, abbreviated if there are many."""
    first, others = sorted(namespaces)[:NAMED], len(namespaces) - NAMED
    return ", ".join(first) + (f" and {others} more" if others > 0 else "")

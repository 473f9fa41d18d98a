"""Lists the etcd StatefulSets that the worker may read, each with any reason why its members cannot be replaced."""

import asyncio
from collections.abc import Collection
from dataclasses import dataclass, field

from replace_etcd.cluster import STATEFUL_SET, Object
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.ordinals import first_pod
from replace_etcd.kubernetes.shapes.config_maps import names_in, read_config_maps
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.preflight.stateful_set.etcd_start import membership_scripts
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox

NAMESPACES_AT_ONCE = 16
NAMED = 10
GRANT = "grant the worker list of statefulsets"


@dataclass
class Seen:
    """The StatefulSets found, and the namespaces where only the configured StatefulSet, or none, could be read."""

    stateful_sets: list[Object] = field(default_factory=list)
    only_one: list[str] = field(default_factory=list)
    none: list[str] = field(default_factory=list)


async def find_etcds(
    tools: Toolbox, namespace: str | None
) -> tuple[list[tuple[HostedEtcd, Object]], list[str]]:
    """Return each etcd with its StatefulSet, and messages about what the worker has no permission to read.

    Without `namespace`, the whole cluster is searched, or the namespaces in the settings if that is forbidden.
    """
    stateful_sets, not_seen = await _stateful_sets(tools, namespace)
    found = [
        (judged(await with_options(tools, etcd, one), one), one)
        for one in stateful_sets
        if (etcd := read_etcd(one))
    ]
    return sorted(found, key=lambda each: (each[0].namespace, each[0].name)), not_seen


async def with_options(tools: Toolbox, etcd: HostedEtcd, stateful_set: Object) -> HostedEtcd:
    """Return the etcd's description including the options from its ConfigMaps, if it has any."""
    spec = stateful_set["spec"]["template"]["spec"]
    if not names_in(spec, etcd.container):
        return etcd
    config_maps = await read_config_maps(
        tools.cluster, etcd.namespace, [spec], etcd.container, first_pod=first_pod(stateful_set)
    )
    return read_etcd(stateful_set, config_maps) or etcd


async def _stateful_sets(tools: Toolbox, namespace: str | None) -> tuple[list[Object], list[str]]:
    namespaces = [namespace] if namespace else tools.settings.namespaces
    if namespace is None:
        try:
            return await _list(tools, None), []
        except Forbidden:
            if not namespaces:
                way_out = f"{GRANT}, set REPLACE_ETCD_NAMESPACES, or name a namespace with --user-cluster"
                return [], [f"StatefulSets may not be listed cluster-wide: {way_out}"]
    return await _in_namespaces(tools, namespaces)


async def _list(tools: Toolbox, namespace: str | None) -> list[Object]:
    return [one async for page in tools.cluster.pages(STATEFUL_SET, namespace) for one in page]


async def _in_namespaces(tools: Toolbox, namespaces: list[str]) -> tuple[list[Object], list[str]]:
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
    not_seen += [f"no StatefulSet may be read in {none}: {GRANT}"] * bool(none)
    return seen.stateful_sets, not_seen


def some_of(namespaces: Collection[str]) -> str:
    """Return the namespaces as a comma-separated text, abbreviated if there are many."""
    first, others = sorted(namespaces)[:NAMED], len(namespaces) - NAMED
    return ", ".join(first) + (f" and {others} more" if others > 0 else "")


def judged(etcd: HostedEtcd, stateful_set: Object) -> HostedEtcd:
    """Return the etcd with `why_not` set if a script in its pod changes members, which the preflight always refuses."""
    return etcd.model_copy(update={"why_not": etcd.why_not or _changes_members(etcd, stateful_set)})


def _changes_members(etcd: HostedEtcd, stateful_set: Object) -> str:
    spec = stateful_set["spec"]["template"]["spec"]
    scripts = membership_scripts(spec, etcd.joining)
    return "; ".join(f"{what} runs `{change}`" for what, _, change in scripts)

"""Lists the etcd StatefulSets that the worker may read, each with any reason why its members cannot be replaced."""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field, replace

from replace_etcd.cluster import STATEFUL_SET, Object
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.ordinals import first_pod
from replace_etcd.kubernetes.shapes.config_maps import read_config_maps
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.models.plan import Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.objects import check_manifest
from replace_etcd.preflight.state import Findings, PreflightState
from replace_etcd.preflight.template import check_template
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
    found = [(judged.etcd, one) for one in stateful_sets if (judged := await judge(tools, one))]
    return sorted(found, key=lambda each: (each[0].namespace, each[0].name)), not_seen


@dataclass(frozen=True)
class Judgement:
    """An etcd with the reason why no member can be replaced, and the preflight's state with its checks."""

    etcd: HostedEtcd
    state: PreflightState


async def judge(tools: Toolbox, stateful_set: Object, *, with_remedy: bool = False) -> Judgement | None:
    """Judge a StatefulSet with the preflight's checks of the manifest and the template; None if it does not run etcd.

    A search of hundreds of StatefulSets cannot read all their pods. So the pods are read only to confirm a refusal, and
    the checks are skipped if the description has a reason to refuse already, unless `with_remedy`.
    """
    if (etcd := read_etcd(stateful_set)) is None:
        return None
    config_maps = await read_config_maps(
        tools.cluster,
        etcd.namespace,
        [stateful_set["spec"]["template"]["spec"]],
        etcd.container,
        first_pod=first_pod(stateful_set),
    )
    etcd = (read_etcd(stateful_set, config_maps) if config_maps.found or config_maps.unread else None) or etcd
    state = replace(manifest_state(tools, stateful_set), container=etcd.container, config_maps=config_maps)
    conditions = await _check(state, with_pods=False) if with_remedy or not etcd.why_not else []
    if state.findings.refused and not etcd.why_not:
        with suppress(Forbidden):  # the refusal stands: the preflight needs this permission, too
            confirmed = replace(state, findings=Findings())
            conditions = await _check(confirmed, with_pods=True)
            state = confirmed
    refusals = [check.evidence for check in state.findings.checks if check.verdict is Verdict.REFUSE]
    verdict = {
        "why_not": etcd.why_not or "; ".join(refusals),
        "provided_that": ", and ".join(filter(None, [etcd.provided_that, *conditions])),
    }
    return Judgement(etcd.model_copy(update=verdict), state)


async def _check(state: PreflightState, *, with_pods: bool) -> list[str]:
    await check_manifest(state, with_pods=with_pods)
    return await check_template(state) if state.findings.may_go_on else []


def manifest_state(tools: Toolbox, stateful_set: Object) -> PreflightState:
    """Return the state with which `check_manifest` starts, for a request with the default options."""
    request = ReplacementRequest(user_cluster=stateful_set["metadata"]["namespace"])
    return PreflightState(tools, request, Findings(), stateful_set)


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

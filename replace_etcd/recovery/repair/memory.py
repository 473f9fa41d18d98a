"""Finds a memory limit that fits, while a repair that raises etcd's limit is planned.

The advised limit may exceed a node's memory, or what the namespace admits, which only a trial shows. Smaller increases
are then tried, but never a limit below the highest limit that a member has now.

A `Repair` has the `edits` of the pod template, and `as_changed` returns the observed etcd as if those edits were made.
"""

import math
from collections.abc import Awaitable, Callable, Sequence

from replace_etcd.diagnosis.changes.memory import as_quantity, limit_of
from replace_etcd.diagnosis.evidence.pending_changes import edited_template
from replace_etcd.diagnosis.repair.decision import as_changed, for_the_owner
from replace_etcd.kubernetes.objects import Node
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes.pod_template import memory_limit
from replace_etcd.kubernetes.shapes.template_edits import differences
from replace_etcd.models import changed
from replace_etcd.models.plan import Check, Judged
from replace_etcd.models.repair import Edit, Repair
from replace_etcd.observation.value import Observation

FACTORS = (16, 8, 4, 2, 1.5, 1.25)
"""The multiples of the present limit that are tried. A smaller increase is not worth a restart of every member."""


async def with_limit_that_fits(
    observed: Observation,
    repair: Repair,
    nodes: Sequence[Node],
    why_refused: Callable[[Sequence[Edit]], Awaitable[str]],
) -> Judged[Repair]:
    """Return the repair with the highest limit that every member can get, or a refusal if no increase fits.

    `why_refused` tries the pods with the given edits, and returns the refusal or an empty string. A repair that does
    not raise the limit is returned unchanged.
    """
    wanted = memory_limit(as_changed(observed, repair).container)
    limits = [*filter(math.isfinite, map(limit_of, observed.members))]
    present = max(limits, default=0)
    if wanted == memory_limit(observed.container) or not 0 < present < wanted:
        return Judged(repair, [])
    smallest_node = _least_allocatable(observed, nodes)

    async def obstacle_to(tried: Repair) -> str:
        if memory_limit(as_changed(observed, tried).container) > smallest_node:
            return f"a member's node has only {as_quantity(smallest_node)}"
        return await why_refused(tried.edits)

    if not (obstacle := await obstacle_to(repair)):
        return Judged(repair, [])
    evidence = f"{as_quantity(wanted)} does not fit: {obstacle}"
    serving = [limit_of(observed.member(pod)) for pod in observed.following if pod not in repair.restarted]
    # If a member serves with the highest present limit, that limit (factor 1) may cure the members that have less.
    factors = (*FACTORS, 1) if min(limits) < present and present in serving else FACTORS
    for limit in (as_quantity(factor * present) for factor in factors if factor * present < wanted):
        lower = _with_limit(observed, repair, as_quantity(wanted), limit)
        if not await obstacle_to(lower):
            return Judged(lower, [Check.warn("memory limit", f"the run sets {limit}, because {evidence}")])
    if await why_refused([]):  # the pods are refused even without the edits, which another check reports
        return Judged(repair, [])
    remedy = f"let every member have a limit of at least {as_quantity(min(wanted, factors[-1] * present))}"
    return Judged(repair, [Check.refuse("memory limit", evidence, remedy)])


def _least_allocatable(observed: Observation, nodes: Sequence[Node]) -> float:
    """Return the allocatable memory of the smallest node that has a member; infinity if that is not known.

    The scheduler ignores limits, but with a limit above that size etcd could exhaust its node's memory.
    """
    used = {pod.node_name for pod in observed.pods.values()}
    sizes = [node.allocatable.get("memory") for node in nodes if node.name in used]
    return min((float(quantity(size)) for size in sizes if size), default=math.inf)


def _with_limit(observed: Observation, repair: Repair, wanted: str, limit: str) -> Repair:
    path = ["spec", "containers", observed.container.name, "resources", "limits", "memory"]
    edited = edited_template(observed, [*repair.edits, Edit(path=path, after=limit)])
    edits = differences(observed.stateful_set.template.json, edited.json)
    edits += [edit for edit in repair.edits if edit.config_map]
    lower = repair.described_by(repair.remedy.because(f"{limit} fits instead of {wanted}"))
    # The advice on what to commit in Helm's values or in Git has to name the lower limit, too.
    return for_the_owner(observed, changed(lower, edits=edits))

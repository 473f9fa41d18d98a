"""Preflight: checks the eviction of the failed pod, the drain of its node, and other user clusters' etcd pods there.

A dry run of an eviction returns the real answer under the current PodDisruptionBudgets, and changes nothing.
"""

import asyncio
from functools import partial

from replace_etcd.cluster import Eviction
from replace_etcd.kubernetes.edits.drain import WORKER, drain_verdicts, evict_until_decided
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.plan import REPLICA_RECOMMENDED, DrainedPod
from replace_etcd.models.request import PdbMode
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather

TWO_BUDGETS = 500  # the API server's answer, every time, if two budgets select the pod
REPLICA_ONLY = "use --drain replica, which moves no other pod"
ASK_AGAIN_SECONDS = 0.3


async def check_eviction(state: PreflightState) -> None:
    """A trial: whether the failed pod can be evicted under its PodDisruptionBudget, or else may be deleted."""
    if not state.edit_policy.evicts_pod:
        evidence = (
            f"{state.replica} is deleted by UID: the PDB stays, and refuses evictions while a member is down"
        )
        state.findings.ok("eviction under the budget", evidence)
        return
    pod = state.pods[state.replica]
    eviction = await _dry_run(state, state.namespace, state.replica, pod["metadata"]["uid"])
    kept = state.request.pod_disruption_budget is PdbMode.KEEP
    name = "eviction under the budget"
    if eviction.admitted:
        state.findings.ok(name, "the eviction would be admitted, also with pod_disruption_budget: keep")
    elif eviction.status == TWO_BUDGETS:
        evidence = f"two budgets select the pod: {eviction.reason}"
        state.findings.refuse(name, evidence, "delete one of the budgets")
    elif state.pdb is None:
        way_out = (
            f"there is no {state.pdb_name}, and no other budget was found that is for etcd alone: grant list of"
            " poddisruptionbudgets in the namespace, or give etcd a budget of its own"
        )
        state.findings.refuse(name, eviction.reason, way_out)
    elif kept:
        state.findings.refuse(name, eviction.reason, "use pod_disruption_budget: delete")
    else:
        state.findings.ok(name, f"the PDB blocks the eviction, so the pod is deleted: {eviction.reason}")


def check_neighbours(state: PreflightState) -> None:
    """Report the etcd pods of other user clusters on the node, since a failed node breaks a member of each cluster."""
    node, neighbours = state.node["metadata"]["name"], state.around.neighbours
    name = "other user clusters" if state.is_vendors else "other etcd clusters"
    if isinstance(state.around.on_node, Unread):
        state.findings.warn(name, f"the pods on {node} may not be listed", REPLICA_ONLY)
        return
    others = [
        pod["metadata"] for pods in neighbours.values() for pod in pods if pod["spec"].get("nodeName") == node
    ]
    not_ready = [
        [pod["metadata"]["name"] for pod in neighbours[m["namespace"]] if not is_ready(pod)] for m in others
    ]
    listed = [
        f"{m['namespace']}/{m['name']}" + (f" (not Ready: {', '.join(bad)})" if bad else "")
        for m, bad in zip(others, not_ready, strict=True)
    ]
    evidence = f"on {node}: {', '.join(listed)}" if listed else f"no etcd of another namespace is on {node}"
    if not any(not_ready):
        state.findings.ok(name, evidence)
    elif state.drains_node and not state.is_removed:
        state.findings.refuse(name, evidence, f"repair that etcd first, or {REPLICA_ONLY}")
    else:
        way_out = "replace one member at a time: while the node is cordoned, no other pod can start on it"
        state.findings.warn(name, evidence, way_out)


async def check_drain(state: PreflightState) -> None:
    """A trial: which pods the drain would evict, with a dry run of each eviction."""
    if not state.drains_node or state.is_removed:
        return
    request, on_node = state.request, state.around.on_node
    if isinstance(on_node, Unread):
        state.findings.refuse("drain", f"could not be checked: {on_node.why}", REPLICA_ONLY)
        return
    left_over = {state.stray_utility_uid} if state.stray_utility_uid else set()  # deleted before the drain
    state.drained, forbidden = await drain_verdicts(
        state.tools,
        on_node,
        delete_emptydir_data=request.delete_emptydir_data,
        force=request.force_drain,
        skip={state.pods[state.replica]["metadata"]["uid"], *left_over},
    )
    evicted = [row for row in state.drained if row.evict]
    forbidden += [_describe_worker(state, row) for row in state.drained if row.reason == WORKER]
    answers = await gather(*(_dry_run(state, row.namespace, row.name, row.uid) for row in evicted))
    refused = {
        _name(row): answer for row, answer in zip(evicted, answers, strict=True) if not answer.admitted
    }
    forbidden += [
        f"{name}: {answer.reason}" for name, answer in refused.items() if answer.status == TWO_BUDGETS
    ]
    if forbidden:
        state.findings.refuse("drain", "; ".join(forbidden), REPLICA_ONLY)
    else:
        _report_drain(state, [f"{name}: {answer.reason}" for name, answer in refused.items()])


def _report_drain(state: PreflightState, blocked: list[str]) -> None:
    evicted = ", ".join(_name(row) for row in state.drained if row.evict) or "nothing"
    left = ", ".join(f"{_name(row)} ({row.reason})" for row in state.drained if not row.evict)
    evidence = f"would evict {evicted}" + (f"; would leave {left}" if left else "")
    if blocked:
        way_out = f"the drain waits for them, at most limits.drain; or {REPLICA_ONLY}"
        state.findings.warn("drain", f"{evidence}; blocked now: {'; '.join(blocked)}", way_out)
    else:
        evidence += f"; {REPLICA_RECOMMENDED}, which would move none of them"
        state.findings.ok("drain", evidence)


async def _dry_run(state: PreflightState, namespace: str, pod: str, uid: str) -> Eviction:
    return await evict_until_decided(
        partial(state.tools.cluster.evict, namespace, pod, uid=uid, dry_run=True),
        partial(asyncio.sleep, ASK_AGAIN_SECONDS),
    )


def _describe_worker(state: PreflightState, row: DrainedPod) -> str:
    is_own = row.name == state.tools.settings.own_pod
    return f"{_name(row)} is " + ("this worker's own pod" if is_own else "the pod of another worker")


def _name(row: DrainedPod) -> str:
    return f"{row.namespace}/{row.name}"

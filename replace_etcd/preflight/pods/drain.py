"""Preflight: checks the eviction of the failed pod, the drain of its node, and other user clusters' etcd pods there."""

from replace_etcd.kubernetes.cluster import Eviction
from replace_etcd.models.plan import DRAIN, REPLICA_RECOMMENDED, Check, DrainedPod, introduced
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.request import PdbMode
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.facts import Budget

TWO_BUDGETS = 500  # the API server's answer, every time, if two budgets select the pod
REPLICA_ONLY = "use --drain replica, which moves no other pod"
EVICTION = "eviction under the budget"


def report_deletion(replica: str) -> Check:
    """Report that the failed pod is not evicted, because its PodDisruptionBudget cannot be edited."""
    evidence = f"{replica} is deleted by UID: the PDB stays, and refuses evictions while a member is down"
    return Check.ok(EVICTION, evidence)


def check_eviction(dry_run: Eviction, budget: Budget, mode: PdbMode) -> Check:
    """Check that the failed pod can be evicted under its PodDisruptionBudget, or else may be deleted."""
    if dry_run.admitted:
        return Check.ok(EVICTION, "the eviction would be admitted, also with pod_disruption_budget: keep")
    if dry_run.status == TWO_BUDGETS:
        return Check.refuse(
            EVICTION, f"two budgets select the pod: {dry_run.reason}", "delete one of the budgets"
        )
    if budget.found is None:
        remedy = Remedy.of(
            "grant list of poddisruptionbudgets in the namespace, or give etcd a budget of its own",
            why=f"there is no {budget.name}, and no other budget was found that is for etcd alone",
        )
        return Check.refuse(EVICTION, dry_run.reason, remedy)
    if mode is PdbMode.KEEP:
        return Check.refuse(EVICTION, dry_run.reason, "set pod_disruption_budget to delete")
    return Check.ok(EVICTION, f"the PDB blocks the eviction, so the pod is deleted: {dry_run.reason}")


def check_neighbours(around: Surroundings, node: str, *, is_vendors: bool, will_drain: bool) -> Check:
    """Report the etcd pods of other user clusters on the node, since a failed node breaks a member of each cluster."""
    name = "other user clusters" if is_vendors else "other etcd clusters"
    if isinstance(around.on_node, Unread):
        return Check.warn(name, f"the pods on {node} may not be listed", REPLICA_ONLY)
    listed = []
    has_unready = False
    for namespace, pods in around.neighbours.items():
        unready = ", ".join(pod.name for pod in pods if not pod.is_ready)
        on_node = [pod.name for pod in pods if pod.node_name == node]
        listed += [f"{namespace}/{pod}" + (f" (not Ready: {unready})" if unready else "") for pod in on_node]
        has_unready |= bool(unready and on_node)
    evidence = f"on {node}: {', '.join(listed)}" if listed else f"no etcd of another namespace is on {node}"
    if not has_unready:
        return Check.ok(name, evidence)
    if will_drain:
        return Check.refuse(name, evidence, f"repair that etcd first, or {REPLICA_ONLY}")
    remedy = Remedy.of(
        "replace one member at a time", why="while the node is cordoned, no other pod can start on it"
    )
    return Check.warn(name, evidence, remedy)


def refuse_unlisted_pods(on_node: Unread) -> Check:
    """Refuse to drain a node whose pods may not be listed."""
    return Check.refuse(DRAIN, f"could not be checked: {on_node.why}", REPLICA_ONLY)


def check_drain(
    drained: list[DrainedPod], forbidden: list[str], dry_runs: dict[str, Eviction], own_pod: str | None
) -> Check:
    """Report which pods the drain would evict. `forbidden` pods make it refuse; `dry_runs` has evictions by UID."""
    evicted = [row for row in drained if row.evict]
    blocked = [(row, dry_runs[row.uid]) for row in evicted if not dry_runs[row.uid].admitted]
    obstacles = [
        *forbidden,
        *(_describe_worker(row, own_pod) for row in drained if row.runs_worker),
        *(f"{_name(row)}: {answer.reason}" for row, answer in blocked if answer.status == TWO_BUDGETS),
    ]
    if obstacles:
        return Check.refuse(DRAIN, obstacles, REPLICA_ONLY)
    left = ", ".join(f"{_name(row)} ({row.reason})" for row in drained if not row.evict)
    evidence = [f"would evict {', '.join(map(_name, evicted)) or 'nothing'}", left and f"would leave {left}"]
    if not blocked:
        return Check.ok(DRAIN, [*evidence, f"{REPLICA_RECOMMENDED}, which would move none of them"])
    reasons = introduced("blocked now", (f"{_name(row)}: {answer.reason}" for row, answer in blocked))
    remedy = Remedy.of(
        f"let the drain wait, or {REPLICA_ONLY}",
        why="the drain waits for the blocked pods, at most for limits.drain",
    )
    return Check.warn(DRAIN, [*evidence, *reasons], remedy)


def _describe_worker(row: DrainedPod, own_pod: str | None) -> str:
    return f"{_name(row)} is " + (
        "this worker's own pod" if row.name == own_pod else "the pod of another worker"
    )


def _name(row: DrainedPod) -> str:
    return f"{row.namespace}/{row.name}"

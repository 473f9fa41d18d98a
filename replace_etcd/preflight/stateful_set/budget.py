"""Preflight: the PodDisruptionBudget of the etcd pods, found by its selector where its name is not known.

A controller may write it again whenever somebody changes it. Then it stays, and has to protect the survivors as it is.
"""

from replace_etcd.cluster import PDB, POD, Object
from replace_etcd.errors import Forbidden, NotYet
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.edits.disruption_budget import controller_of, usual_budget_name
from replace_etcd.kubernetes.placement.scheduling import matches_labels
from replace_etcd.models.phase import PAST_THE_REMOVAL
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox

NAME = "PodDisruptionBudget"


async def check_budget(state: PreflightState) -> None:
    """Find the budget, and tell its limit; without one, a temporary one protects the survivors."""
    begun = state.record.target if state.record else None
    state.pdb_name = begun.pdb if begun else usual_budget_name(state.stateful_set_name, state.tools.settings)
    state.pdb = await state.tools.cluster.get(PDB, state.pdb_name, state.namespace)
    if (
        state.pdb is None and begun is None
    ):  # an unfinished replacement may have deleted the one that it names
        state.pdb = await find_budget(state.tools, state.stateful_set)
    if state.pdb is not None:
        state.pdb_name = state.pdb["metadata"]["name"]
    if state.edit_policy.allows_edits:
        _report_editable_budget(state)
    else:
        _check_reconciled_budget(state)


async def find_budget(tools: Toolbox, stateful_set: Object) -> Object | None:
    """Return the only budget that selects the pods of the StatefulSet and no others."""
    namespace = stateful_set["metadata"]["namespace"]
    try:
        budgets, pods = await gather(tools.cluster.find(PDB, namespace), tools.cluster.find(POD, namespace))
    except Forbidden:
        return None  # the worker needs no right to list budgets
    labels = stateful_set["spec"]["template"]["metadata"].get("labels") or {}
    uid = stateful_set["metadata"]["uid"]
    others = [pod for pod in pods if all(owner["uid"] != uid for owner in _owners(pod))]
    found = [
        budget
        for budget in budgets
        if _selects(budget, labels) and not any(_selects(budget, _labels(pod)) for pod in others)
    ]
    return found[0] if len(found) == 1 else None


def _keeps_quorum(budget: Object | None, voters: int) -> bool:
    """Whether it refuses every eviction after which fewer pods than a quorum would be Ready."""
    if budget is None or budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow":
        return False
    status = budget.get("status") or {}
    is_counted = status.get("observedGeneration", 0) >= budget["metadata"].get("generation", 0)
    return is_counted and bool(status.get("desiredHealthy", 0) >= quorum(voters))


def _check_reconciled_budget(state: PreflightState) -> None:
    """After the removal nothing is refused for it: the new member is what helps."""
    limit = _limit(state.pdb) if state.pdb else "there is none"
    evidence = f"{state.pdb_name}: {limit}; its controller would undo a change, so it stays"
    is_removed = state.record is not None and state.record.furthest in PAST_THE_REMOVAL
    if is_removed or _keeps_quorum(state.pdb, state.voters):
        state.findings.ok(NAME, evidence)
        return
    way_out = f"let its controller write one that keeps {quorum(state.voters)} pods of etcd Ready"
    state.findings.refuse(NAME, f"{evidence}, and it does not protect the other members", way_out)


async def must_keep_quorum(tools: Toolbox, target: ReplacementTarget) -> None:
    """`NotYet` while a budget that nobody may change does not protect the survivors; nothing of any other."""
    if target.edit_policy.allows_edits or target.is_removed:
        return
    budget = await tools.cluster.get(PDB, target.pdb, target.user_cluster)
    if not _keeps_quorum(budget, target.voters):
        raise NotYet(
            f"PodDisruptionBudget {target.pdb} does not keep {quorum(target.voters)} pods of etcd Ready"
        )


def _selects(budget: Object, labels: dict[str, str]) -> bool:
    selector = budget["spec"].get("selector")
    return selector is not None and matches_labels(selector, labels)


def _owners(pod: Object) -> list[Object]:
    return pod["metadata"].get("ownerReferences") or []


def _labels(pod: Object) -> dict[str, str]:
    return pod["metadata"].get("labels") or {}


def _report_editable_budget(state: PreflightState) -> None:
    budget = state.pdb_name
    if state.pdb is None:
        evidence = f"there is no {budget}; a temporary one protects the survivors during the replacement"
        if state.stateful_set_name == state.tools.settings.stateful_set:  # the runbook's has one
            state.findings.warn(NAME, evidence)
        else:
            state.findings.ok(NAME, evidence)
    elif maker := controller_of(state.pdb):
        evidence = (
            f"{budget}: {_limit(state.pdb)}; {maker} manages it, and may restore it during the replacement"
        )
        state.findings.warn(NAME, evidence, "pod_disruption_budget: keep does not change it")
    else:
        state.findings.ok(NAME, f"{budget}: {_limit(state.pdb)}")


def _limit(pdb: Object) -> str:
    return ", ".join(f"{key}: {value}" for key, value in pdb["spec"].items() if key != "selector")

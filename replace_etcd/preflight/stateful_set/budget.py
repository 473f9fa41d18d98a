"""Preflight: checks the PodDisruptionBudget (PDB) of the etcd pods.

If a controller reverts every change of the PDB, the PDB is not edited, and must protect the survivors as it is.
"""

from replace_etcd.cluster import Object
from replace_etcd.errors import NotYet
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.edits.disruption_budget import controller_of, limit_of
from replace_etcd.models.phase import PAST_THE_REMOVAL
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.planned import relies_on_budget
from replace_etcd.preflight.state import PreflightState

NAME = "PodDisruptionBudget"


def check_budget(state: PreflightState, budget: Object | None) -> None:
    """Report the limit of the PodDisruptionBudget. If none exists, the replacement creates a temporary PDB."""
    state.pdb, state.pdb_name = budget, budget["metadata"]["name"] if budget else state.pdb_name
    if state.in_place:
        _report_untouched_budget(state)
    elif state.edit_policy.allows_edits:
        _report_editable_budget(state)
    else:
        _check_reconciled_budget(state)


def _keeps_quorum(budget: Object | None, voters: int) -> bool:
    """Whether the PDB refuses every eviction that would leave fewer Ready pods than a quorum."""
    if budget is None or budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow":
        return False
    status = budget.get("status") or {}
    is_counted = status.get("observedGeneration", 0) >= budget["metadata"].get("generation", 0)
    return is_counted and bool(status.get("desiredHealthy", 0) >= quorum(voters))


def _report_untouched_budget(state: PreflightState) -> None:
    if state.pdb is not None and _keeps_quorum(state.pdb, state.voters):
        state.findings.ok(NAME, f"{state.pdb_name}: {limit_of(state.pdb)}; it stays, and keeps the quorum")
    else:
        evidence = f"no PDB of {state.stateful_set_name} alone keeps a drain from evicting a survivor"
        state.findings.warn(NAME, evidence, "drain no node until the replacement has ended")


def _check_reconciled_budget(state: PreflightState) -> None:
    """Refuse a PDB that cannot be edited and does not protect the quorum, unless the member is already removed."""
    limit = limit_of(state.pdb) if state.pdb else "there is none"
    evidence = f"{state.pdb_name}: {limit}; its controller would undo a change, so it stays"
    is_removed = state.record is not None and state.record.furthest in PAST_THE_REMOVAL
    if is_removed or _keeps_quorum(state.pdb, state.voters):
        state.findings.ok(NAME, evidence)
        return
    way_out = f"configure its controller to write a PDB that keeps {quorum(state.voters)} pods of etcd Ready"
    state.findings.refuse(NAME, f"{evidence}, and it does not protect the other members", way_out)


def check_kept_budget(target: ReplacementTarget, budget: Object | None) -> None:
    """Raise `NotYet` if the target relies on its PDB as it is, and the PDB does not protect the quorum."""
    if relies_on_budget(target) and not _keeps_quorum(budget, target.voters):
        raise NotYet(
            f"PodDisruptionBudget {target.pdb} does not keep {quorum(target.voters)} pods of etcd Ready"
        )


def _report_editable_budget(state: PreflightState) -> None:
    budget = state.pdb_name
    if state.pdb is None:
        temporary = "a temporary PDB protects the survivors during the replacement"
        # The runbook's etcd normally has a PDB.
        if state.stateful_set_name == state.tools.settings.stateful_set:
            state.findings.warn(NAME, f"there is no {budget}; {temporary}")
        else:
            state.findings.ok(NAME, f"{state.stateful_set_name} has no PDB of its own; {temporary}")
    elif controller := controller_of(state.pdb):
        evidence = f"{budget}: {limit_of(state.pdb)}; {controller} manages it,"
        evidence += " and may restore it during the replacement"
        state.findings.warn(NAME, evidence, "pod_disruption_budget: keep does not change it")
    else:
        state.findings.ok(NAME, f"{budget}: {limit_of(state.pdb)}")

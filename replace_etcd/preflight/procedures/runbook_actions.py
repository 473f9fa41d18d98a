"""The lines of the runbook's plan: what will be done to which object."""

from dataclasses import dataclass

from replace_etcd.kubernetes.objects import UpdateStrategy
from replace_etcd.kubernetes.shapes.flag_in_config_map import needs_copy
from replace_etcd.models.request import DrainMode, PdbMode, ReplacementRequest
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight import actions


@dataclass(frozen=True)
class _ObjectActions:
    """The actions that depend on whether the StatefulSet and the PodDisruptionBudget may be edited."""

    edit: list[str]
    edit_for_new_volume: list[str]
    evict: list[str]
    restore: list[str]


def runbook_actions(
    request: ReplacementRequest, target: ReplacementTarget, *, has_backup: bool
) -> list[actions.Line]:
    """Return the lines in the order of the steps. An empty line stands for a skipped step."""
    may_edit = target.edit_policy.allows_edits
    objects = _with_edits(request, target, has_backup=has_backup) if may_edit else _without_edits(target)
    if target.volume_to_leave:
        return actions.with_new_volume(
            target, objects.edit_for_new_volume, f"cordon node {target.node}, and "
        )
    if not target.data_volume.follows_replica:
        return _without_claim(target)
    return [
        *objects.edit,
        f"cordon node {target.node}",
        f"create the utility Pod on {target.node}, with the volume {target.claim}",
        *objects.evict,
        f"drain the rest of {target.node}" if target.drain_mode == DrainMode.NODE else "",
        actions.removal(target),
        f"{actions.emptying(target)}, then delete the utility Pod",
        *_joining(target),
        *objects.restore,
        actions.deletion_of_old_data(target) if target.keeps_old_data else "",
    ]


def _without_claim(target: ReplacementTarget) -> list[actions.Line]:
    """Return the actions for data on a hostPath or in an emptyDir: the pod is deleted only after the removal."""
    volume = target.data_volume
    flag = target.flag
    replica = target.replica
    node = target.node
    pdb = f"PodDisruptionBudget {target.user_cluster}/{target.pdb}"
    patch = f"patch StatefulSet {target.user_cluster}/{target.stateful_set}"
    has_flag = flag.original != flag.existing
    stays = volume.outlives_pod
    restart = (
        f"restart {replica} on {node}" if stays else f"{replica} is not restarted, and keeps {flag.existing}"
    )
    return [
        f"back up {pdb}, and admit no eviction until the end"
        if target.pdb_uid
        else f"create a temporary {pdb}",
        f"{patch}: updateStrategy OnDelete",
        actions.widening(target),
        f"cordon node {node}",
        f"create the utility Pod on {node}, {f'with {volume}' if stays else 'for the snapshot'}",
        f"check that {replica} still fails",
        actions.removal(target),
        f"{patch}: {flag.original} -> {flag.existing}" if has_flag else "",
        f"delete pod {replica} ({target.pod_uid}){'' if stays else f' with its {volume}'}; the template selects {node}"
        " until the next pod is created",
        f"{actions.emptying(target)}, then delete the utility Pod" if stays else "delete the utility Pod",
        *_joining(target),
        f"restore {flag.original}; {restart}" if has_flag else "",
        f"label {replica} with the template's revision, and restore updateStrategy"
        f" {UpdateStrategy(target.update_strategy).type} unless that restarts a pod",
        f"{'restore' if target.pdb_uid else 'delete'} {pdb}, verify the result",
        actions.deletion_of_old_data(target) if target.keeps_old_data else "",
    ]


def _joining(target: ReplacementTarget) -> list[str]:
    return target.joining.describe_joining(
        replica=target.replica, member=target.member_name, node=target.node, as_learner=target.join_as_learner
    )


def _with_edits(
    request: ReplacementRequest, target: ReplacementTarget, *, has_backup: bool
) -> _ObjectActions:
    flag = target.flag
    joining = target.joining
    pdb = f"PodDisruptionBudget {target.user_cluster}/{target.pdb}"
    edit = joining.describe_edit(flag, "updateStrategy OnDelete")
    patch = f"patch StatefulSet {target.user_cluster}/{target.stateful_set}: {edit}"
    # An unfinished replacement may have deleted the PDB, and has its backup.
    has_pdb = target.pdb_uid is not None or has_backup
    strict = (
        "let the PodDisruptionBudget admit no eviction (maxUnavailable: 0), until the new member is verified"
    )
    pod = f"pod {target.replica} ({target.pod_uid})"
    keeps = request.pod_disruption_budget is PdbMode.KEEP
    strategy = (
        f"restore updateStrategy {UpdateStrategy(target.update_strategy).type} unless that restarts a pod"
    )
    return _ObjectActions(
        edit=[
            f"back up {pdb}" if has_pdb else "",
            f"copy ConfigMap {flag.original}, with the flag existing" if needs_copy(target) else "",
            patch,
            actions.widening(target),
        ],
        edit_for_new_volume=[
            f"{f'back up {pdb}' if has_pdb else f'create a temporary {pdb}'}, and admit no eviction until the end",
            patch,
        ],
        evict=[f"evict {pod}", strict]
        if keeps
        else [strict, f"check that {target.replica} still fails, then delete {pod}"],
        restore=[
            joining.describe_restore(flag, target.replica, strategy),
            f"{f'restore {pdb}' if has_pdb else 'delete the temporary PodDisruptionBudget'}, verify the result",
        ],
    )


def _without_edits(target: ReplacementTarget) -> _ObjectActions:
    delete_pod = (
        f"check that {target.replica} still fails, then delete its pod ({target.pod_uid}) without an eviction:"
        f" PodDisruptionBudget {target.pdb} stays, and refuses every eviction while a member is down"
    )
    return _ObjectActions(edit=[], edit_for_new_volume=[], evict=[delete_pod], restore=["verify the result"])

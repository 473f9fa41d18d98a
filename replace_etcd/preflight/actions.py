"""The list of actions that a plan shows before approval: what will be done to which object. No I/O."""

from dataclasses import dataclass

from replace_etcd.kubernetes.edits.held_pod import FINALIZER
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.wipe import HISTORY, old_data_on_volume
from replace_etcd.kubernetes.shapes.flag_in_config_map import needs_copy
from replace_etcd.models.plan import TAKE_SNAPSHOT
from replace_etcd.models.request import DrainMode, PdbMode, ReplacementRequest
from replace_etcd.models.target import ReplacementTarget


@dataclass(frozen=True)
class _ObjectActions:
    """The actions that depend on whether the StatefulSet and the PodDisruptionBudget may be edited."""

    edit: list[str]
    edit_for_new_volume: list[str]
    evict: list[str]
    restore: list[str]


def actions_of(
    request: ReplacementRequest, target: ReplacementTarget, *, takes_snapshot: bool, has_backup: bool
) -> list[str]:
    """Return the actions of the replacement, in the order of its steps."""
    actions = [action for action in _changes(request, target, has_backup=has_backup) if action]
    if takes_snapshot and not target.is_removed:
        actions.insert(actions.index(_removal(target)), TAKE_SNAPSHOT)
    return actions


def _changes(request: ReplacementRequest, target: ReplacementTarget, *, has_backup: bool) -> list[str]:
    if target.in_place and not target.volume_to_leave:
        return _in_place(target)
    may_edit = target.edit_policy.allows_edits
    objects = _with_edits(request, target, has_backup=has_backup) if may_edit else _without_edits(target)
    if target.volume_to_leave:
        return _with_new_volume(target, objects)
    if not target.data_volume.follows_replica:
        return _without_claim(target)
    return [
        *objects.edit,
        f"cordon node {target.node}",
        f"create the utility Pod on {target.node}, with the volume {target.claim}",
        *objects.evict,
        f"drain the rest of {target.node}" if target.drain_mode == DrainMode.NODE else "",
        _removal(target),
        f"{_emptying(target)}, then delete the utility Pod",
        *_joining(target),
        *objects.restore,
        _deletion_of_old_data(target) if target.keeps_old_data else "",
    ]


def _in_place(target: ReplacementTarget) -> list[str]:
    replica, learner = target.replica, learner_pod_name(target.replica)
    others = target.each_replica[1:]
    joining = [f"release {replica}, and wait until its image has added it as a new member"]
    if target.joining.workflow_adds_member:
        joining = [
            f"add {target.member_name} as a {'learner' if target.join_as_learner else 'voter'}, and run it in pod"
            f" {learner}, which is never Ready, until it is a voter in sync",
            f"delete pod {learner}, and release {replica}, whose next pod starts on the new data",
        ]
    return [
        _widening(target),
        f"check that {replica} still fails, then stop its pod ({target.pod_uid}), held by the finalizer {FINALIZER}",
        *(f"stop and hold pod {each.replica} ({each.pod_uid})" for each in others),
        f"create the utility Pod on {target.node}, with {target.data_volume}",
        _removal(target),
        *(f"remove member {each.member_id} ({each.member_name})" for each in others if each.member_id),
        f"{_emptying(target)}, then delete the utility Pod",
        f"copy ConfigMap {target.flag.original}, with the flag existing" if needs_copy(target) else "",
        *joining,
        "verify the result",
        _deletion_of_old_data(target) if target.keeps_old_data else "",
        *(f"empty the data directory of {each.replica}, and add it in the same way" for each in others),
    ]


def _without_claim(target: ReplacementTarget) -> list[str]:
    """Return the actions for data on a hostPath or in an emptyDir: the pod is deleted only after the removal."""
    volume, flag, replica, node = target.data_volume, target.flag, target.replica, target.node
    pdb = f"PodDisruptionBudget {target.user_cluster}/{target.pdb}"
    patch = f"patch StatefulSet {target.user_cluster}/{stateful_set_name(target)}"
    has_flag, stays = flag.original != flag.existing, volume.outlives_pod
    restart = (
        f"restart {replica} on {node}" if stays else f"{replica} is not restarted, and keeps {flag.existing}"
    )
    return [
        f"back up {pdb}, and admit no eviction until the end"
        if target.pdb_uid
        else f"create a temporary {pdb}",
        f"{patch}: updateStrategy OnDelete",
        _widening(target),
        f"cordon node {node}",
        f"create the utility Pod on {node}, {f'with {volume}' if stays else 'for the snapshot'}",
        f"check that {replica} still fails",
        _removal(target),
        f"{patch}: {flag.original} -> {flag.existing}" if has_flag else "",
        f"delete pod {replica} ({target.pod_uid}){'' if stays else f' with its {volume}'}; the template selects {node}"
        " until the next pod is created",
        f"{_emptying(target)}, then delete the utility Pod" if stays else "delete the utility Pod",
        *_joining(target),
        f"restore {flag.original}; {restart}" if has_flag else "",
        f"label {replica} with the template's revision, and restore updateStrategy"
        f" {target.update_strategy.get('type', '')} unless that restarts a pod",
        f"{'restore' if target.pdb_uid else 'delete'} {pdb}, verify the result",
        _deletion_of_old_data(target) if target.keeps_old_data else "",
    ]


def _emptying(target: ReplacementTarget) -> str:
    directories = " and ".join(path for path in (target.data_path, target.log_path) if path)
    if target.source and target.data_volume.outlives_pod:
        return (
            f"move the contents of etcd's directory ({directories}) to {old_data_on_volume(target, HISTORY)}"
        )
    if target.keeps_old_data:
        return f"move the contents of etcd's directory ({directories}) to {old_data_on_volume(target)}"
    return f"empty etcd's directory ({directories}) on {target.data_volume}"


def _joining(target: ReplacementTarget) -> list[str]:
    return target.joining.describe_joining(
        replica=target.replica, member=target.member_name, node=target.node, as_learner=target.join_as_learner
    )


def _with_new_volume(target: ReplacementTarget, objects: _ObjectActions) -> list[str]:
    """Return the actions if the volume is left on a dead node. Once the pod is on another node, a new plan is made."""
    cordon = "" if target.in_place else f"cordon node {target.node}, and "
    return [
        f"wait until somebody confirms that {target.node} is off",
        *objects.edit_for_new_volume,
        f"delete pod {target.replica} by force, unless Kubernetes has done so since {target.node} was deleted"
        if target.node_is_deleted
        else f"{cordon}delete pod {target.replica} ({target.pod_uid}) by force",
        f"create a utility Pod on {target.utility_node}, for the snapshot",
        _removal(target),
        f"set the reclaim policy of PersistentVolume {target.volume_to_leave} to Retain, and keep it",
        f"delete claim {target.claim} ({target.claim_uid}): {target.replica} starts on another node, with a new volume",
        f"add {target.replica} there as a new member, and restore everything else",
    ]


def _with_edits(
    request: ReplacementRequest, target: ReplacementTarget, *, has_backup: bool
) -> _ObjectActions:
    flag, joining = target.flag, target.joining
    pdb = f"PodDisruptionBudget {target.user_cluster}/{target.pdb}"
    edit = joining.describe_edit(flag, "updateStrategy OnDelete")
    patch = f"patch StatefulSet {target.user_cluster}/{stateful_set_name(target)}: {edit}"
    # An unfinished replacement may have deleted the PDB, and has its backup.
    has_pdb = target.pdb_uid is not None or has_backup
    strict = (
        "let the PodDisruptionBudget admit no eviction (maxUnavailable: 0), until the new member is verified"
    )
    pod = f"pod {target.replica} ({target.pod_uid})"
    keeps = request.pod_disruption_budget is PdbMode.KEEP
    strategy = f"restore updateStrategy {target.update_strategy.get('type', '')} unless that restarts a pod"
    return _ObjectActions(
        edit=[
            f"back up {pdb}" if has_pdb else "",
            f"copy ConfigMap {flag.original}, with the flag existing" if needs_copy(target) else "",
            patch,
            _widening(target),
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


def _widening(target: ReplacementTarget) -> str:
    service = target.service_to_widen
    return service and f"let Service {service} name pods that are not Ready, until the end"


def _removal(target: ReplacementTarget) -> str:
    return f"remove member {target.member_id} ({target.member_name}); from here on nothing can be rolled back"


def _deletion_of_old_data(target: ReplacementTarget) -> str:
    delete = f"delete {old_data_on_volume(target)}, once the new member has a vote and is verified"
    if target.claim_is_exclusive:
        return (
            f"{delete}; the claim is ReadWriteOncePod, so the data stays there if etcd's image has no shell"
        )
    return delete

"""The lines of a plan that both procedures have: what will be done to which object."""

from collections.abc import Iterable
from dataclasses import dataclass

from replace_etcd.kubernetes.pods.kept_data import HISTORY
from replace_etcd.kubernetes.pods.wipe import old_data_on_volume
from replace_etcd.models.large_database import is_hashed_quickly
from replace_etcd.models.plan import TAKE_SNAPSHOT
from replace_etcd.models.target import ReplacementTarget


@dataclass(frozen=True)
class RemovalLine:
    """The line of the member's removal. The snapshot is taken right before that step."""

    words: str


Line = str | RemovalLine


def actions_of(changes: list[Line], target: ReplacementTarget, *, takes_snapshot: bool) -> list[str]:
    """Return the plan's lines: the non-empty `changes`, with the snapshot's line before the removal's line."""
    snapshot = TAKE_SNAPSHOT if takes_snapshot and not target.is_removed else ""
    actions = list[str]()
    for change in changes:
        actions += [snapshot, change.words] if isinstance(change, RemovalLine) else [change]
    if not is_hashed_quickly(target.database_bytes):
        actions.append(
            "compare all data of the members; old data that was set aside is deleted only if they are equal"
        )
    return [action for action in actions if action]


def with_new_volume(target: ReplacementTarget, edits: Iterable[str] = (), cordon: str = "") -> list[Line]:
    """Return the lines for a move to a new volume. `edits` and `cordon` are the runbook's additional text."""
    replica = target.replica
    trial = target.trial_claim and (
        f"create claim {target.trial_claim} from the template, and try its volume in a Pod where {replica} may run"
    )
    utility = f"create a utility Pod on {target.utility_node}, for the snapshot"
    keep = f"set the reclaim policy of PersistentVolume {target.volume_to_leave} to Retain, and keep it"
    add = f"add {replica} there as a new member, and restore everything else"
    if target.leaves_ready_node:
        leadership = "" if target.is_removed else f", and move the leadership away from {replica}"
        return [
            trial,
            *edits,
            utility,
            f"check that all other members are healthy{leadership}"
            if target.moves_on_request
            else f"check that {replica} still fails",
            removal(target),
            keep,
            f"delete claim {target.claim} ({target.claim_uid}) and pod {replica}, whose next pod gets the new volume",
            add,
        ]
    return [
        f"wait until somebody confirms that {target.node} is off",
        trial,
        *edits,
        f"delete pod {replica} by force, unless Kubernetes has done so since {target.node} was deleted"
        if target.node_is_deleted
        else f"{cordon}delete pod {replica} ({target.pod_uid}) by force",
        utility,
        removal(target),
        keep,
        f"delete claim {target.claim} ({target.claim_uid}): {replica} starts on another node, with a new volume",
        add,
    ]


def emptying(target: ReplacementTarget) -> str:
    """Describe what becomes of the old data."""
    paths = " and ".join(path for path in (target.data_path, target.log_path) if path)
    directory = "etcd's directory" if target.data_path == "." else f"etcd's directory ({paths})"
    if target.source and target.data_volume.outlives_pod:
        return f"move the contents of {directory} to {old_data_on_volume(target, HISTORY)}"
    if target.keeps_old_data:
        return f"move the contents of {directory} to {old_data_on_volume(target)}"
    return f"empty {directory} on {target.data_volume}"


def widening(target: ReplacementTarget) -> str:
    """Describe the change of the headless Service; empty if there is none."""
    service = target.service_to_widen
    return service and f"let Service {service} name pods that are not Ready, until the end"


def removal(target: ReplacementTarget) -> RemovalLine:
    """Describe the removal of the member."""
    return RemovalLine(
        f"remove member {target.member_id} ({target.member_name}); from here on nothing can be rolled back"
    )


def deletion_of_old_data(target: ReplacementTarget) -> str:
    """Describe the deletion of old data that was kept until the end."""
    delete = f"delete {old_data_on_volume(target)}, once the new member has a vote and is verified"
    if target.claim_is_exclusive:
        return (
            f"{delete}; the claim is ReadWriteOncePod, so the data stays there if etcd's image has no shell"
        )
    return delete

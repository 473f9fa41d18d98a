"""Writes the list of actions that a person reads before approving a recovery. No I/O.

Each `of_…` function describes one procedure from its target, as clauses that follow the word "will". Nothing is
decided here. The clauses of a repair are in `repair.py`.
"""

from replace_etcd.models.large_database import estimates
from replace_etcd.models.recovery import Loss, RecoveryTarget
from replace_etcd.models.repair import Repair
from replace_etcd.recovery.peer_urls.plan import new_peer_urls
from replace_etcd.recovery.repair.plan import of_changes, of_return
from replace_etcd.recovery.restore.ranking import describe


def _name(target: RecoveryTarget) -> str:
    return f"{target.user_cluster}/{target.stateful_set}"


def stop_clause(target: RecoveryTarget) -> str:
    """Return the line of a plan that stops the clients and every member."""
    clients = f"the clients {', '.join(map(str, target.clients))}, then " if target.clients else ""
    return f"stop {clients}every member of {_name(target)}"


def _start_clause(target: RecoveryTarget) -> str:
    return f"start the members{', then the clients' if target.clients else ''}"


def of_deletion(target: RecoveryTarget) -> list[str]:
    """Return the plan of the deletion of kept data."""
    return [
        *(f"delete {directory}" for directory in target.to_delete),
        f"leave no kept data of {_name(target)} to restore; --undo is impossible afterwards",
        "lose no write of the present data",
    ]


def of_undo(target: RecoveryTarget) -> list[str]:
    """Return the plan of the return to the old data."""
    undo = f"return to the data from before the recovery {target.token}, and keep the present data"
    return [stop_clause(target), undo, _start_clause(target)]


def of_restore(target: RecoveryTarget) -> list[str]:
    """Return the plan of a restore."""
    source = target.source.name if target.source else None
    source_first = sorted(target.candidates, key=lambda candidate: candidate.name != source)
    repair = target.repair or Repair(sentence="")
    return [
        *repair.owner,
        *new_peer_urls(target),
        *(_separation(target) if target.renaming else []),
        *(
            f"{'restore' if candidate.name == source else 'not use'} {describe(candidate)}"
            for candidate in source_first
        ),
        *(["lose no write that any volume has"] if target.loss == Loss() else []),  # else a warning
        *of_changes(repair),
        stop_clause(target),
        *(["read the volumes again, and restore what they have by then"] if target.is_provisional else []),
        *_new_volumes(target),
        _switch_clause(target),
        f"{_start_clause(target)}, and verify the cluster",
        *of_return(repair),
        *estimates(target.database_bytes, "etcd serves again"),
    ]


def _separation(target: RecoveryTarget) -> list[str]:
    """Return the clauses that say why new peer URLs need a restore, and that the original cluster is left alone."""
    hooks = ", and end etcd before the preStop hooks run" if target.pods_to_block else ""
    return [
        "do that with a restore, because etcd changes a peer URL only with a quorum of these pods",
        f"change no cluster that still runs at the old peer URLs{hooks}; afterwards the two are separate",
    ]


def _new_volumes(target: RecoveryTarget) -> list[str]:
    clauses = []
    for member in target.members:
        if not member.needs_volume:
            continue
        clause = f"give {member.pod} a new volume"
        if member.lost_node:
            clause += f" once {member.lost_node.name} is confirmed to be off"
        if member.volume_to_keep:
            clause += f": delete claim {member.volume}, and keep PersistentVolume {member.volume_to_keep}"
        clauses.append(clause)
    return clauses


def _switch_clause(target: RecoveryTarget) -> str:
    bump = f", with the revision raised by {target.revision_bump:,}" if target.revision_bump else ""
    return f"switch to a new cluster{bump}; the old data stays on each volume"

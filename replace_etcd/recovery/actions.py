"""The lines that the plans of several procedures share. No I/O.

A plan is a list of clauses that follow the word "will". A person reads that list before the approval.
"""

from replace_etcd.models.recovery import RecoveryTarget


def etcd_name(target: RecoveryTarget) -> str:
    """Return the namespace and the name of etcd's StatefulSet."""
    return f"{target.user_cluster}/{target.stateful_set}"


def stop_clause(target: RecoveryTarget) -> str:
    """Return the line of a plan that stops the clients and every member."""
    clients = f"the clients {', '.join(map(str, target.clients))}, then " if target.clients else ""
    return f"stop {clients}every member of {etcd_name(target)}"


def start_clause(target: RecoveryTarget) -> str:
    """Return the line of a plan that starts the members and the clients again."""
    return f"start the members{', then the clients' if target.clients else ''}"

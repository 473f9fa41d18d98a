"""Workflow IDs and task queues, which stay distinct if several admin clusters share one Temporal or one audit.

User clusters in two admin clusters may have the same name, so the workflow ids of a named admin cluster include its
name. The ids of an unnamed admin cluster do not, so it needs a Temporal namespace to itself.
"""

from replace_etcd.models import kinds


def prefix_of(prefix: str, admin_cluster: str) -> str:
    """Return the prefix of an admin cluster's ids. It is unambiguous, because no cluster's name contains a dot."""
    return f"{prefix}{admin_cluster}." if admin_cluster else prefix


def usual_id(kind: kinds.RunKind, user_cluster: str, admin_cluster: str) -> str:
    """The workflow id that replace-etcd gives to the user cluster's runs of this kind."""
    return f"{prefix_of(kind.id_prefix, admin_cluster)}{user_cluster}"


def belongs_to_another_admin_cluster(admin_cluster: str, workflow_id: str, user_cluster: str | None) -> bool:
    """Whether the workflow id belongs to a run in another admin cluster; false for a free-form id."""
    if not workflow_id.startswith(kinds.PREFIXES_OF_ONE_ETCD):
        return False
    # The id of a named admin cluster has the form PREFIX.ADMIN_CLUSTER.USER_CLUSTER.
    _, *names = workflow_id.split(".")
    named = names[0] if names[1:2] == [user_cluster] else ""
    return named != admin_cluster


def waits_of(task_queue: str) -> str:
    """The second task queue of a worker, for steps that wait."""
    return f"{task_queue}.waits"

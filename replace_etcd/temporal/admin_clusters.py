"""Workflow ids of several admin clusters that share one Temporal, and perhaps one audit.

User clusters of two admin clusters may have the same name, so the ids of a named admin cluster begin with its name.
Without a name they are those of an admin cluster that has a Temporal namespace to itself.
"""

from replace_etcd.temporal.answer_commands import REPLACEMENT_PREFIX

PLAN_PREFIX = "plan-etcd."


def prefix_of(prefix: str, admin_cluster: str) -> str:
    """The beginning of such ids; neither an admin cluster nor a user cluster has a dot in its name."""
    return f"{prefix}{admin_cluster}." if admin_cluster else prefix


def is_of_another(admin_cluster: str, workflow_id: str, user_cluster: str | None) -> bool:
    """Whether this id is that of a replacement or plan in another admin cluster; one of a free form is not."""
    if not workflow_id.startswith((REPLACEMENT_PREFIX, PLAN_PREFIX)):
        return False
    _, *names = workflow_id.split(".")
    named = names[0] if names[1:2] == [user_cluster] else ""
    return named != admin_cluster

"""Adds to the plan of a replacement or a recovery what only the worker knows."""

from replace_etcd.kubernetes.cluster_identity import identify_for_plan
from replace_etcd.models.plan import Plan
from replace_etcd.steps.toolbox import Toolbox


async def as_made_by(tools: Toolbox, plan: Plan) -> Plan:
    """Return the plan with the worker's cluster, and with the worker's policy for approvals."""
    cluster = await identify_for_plan(tools.cluster, tools.settings.admin_cluster)
    policy = {
        "needs_approval": tools.settings.require_approval,
        "needs_verified_approval": tools.settings.only_verified_approvals,
    }
    return plan.model_copy(update={"cluster": cluster, **policy})

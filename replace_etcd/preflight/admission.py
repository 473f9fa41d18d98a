"""Preflight: whether the API server admits the Pods that the replacement creates."""

from replace_etcd.cluster import POD
from replace_etcd.errors import Conflict, ReplacementError
from replace_etcd.kubernetes.utility_pod import utility_pod
from replace_etcd.models.plan import Pins
from replace_etcd.preflight.state import PreflightState, is_transient


async def check_admission(state: PreflightState, pins: Pins) -> None:
    """Check with a dry run whether quotas, policies and webhooks admit the utility Pod."""
    manifest = utility_pod(pins, state.tools.settings, "dry-run", 0)
    name = "admission of the utility Pod"
    try:
        await state.tools.cluster.create(POD, manifest, state.namespace, dry_run=True)
    except Conflict:
        state.findings.ok(name, "a pod with its name exists")  # left over: it is deleted first
    except ReplacementError as error:
        if is_transient(state, error):
            raise
        way_out = "change the policy or quota; it would also refuse the runbook's own utility Pod"
        state.findings.refuse(name, f"refused in a dry run: {error}", way_out)
    else:
        state.findings.ok(name, "admitted in a dry run")

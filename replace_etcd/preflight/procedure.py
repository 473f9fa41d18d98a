"""Preflight: chooses between the procedure in place and the vendor's runbook, and says why."""

from contextlib import suppress

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.edits.held_pod import has_finalizer
from replace_etcd.kubernetes.placement.node_fit import obstacles_in_cluster, obstacles_on
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.data_directory import locate_data
from replace_etcd.kubernetes.shapes.hosted_etcd import why_not_in_place
from replace_etcd.kubernetes.shapes.known_shapes import accepts_learners
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.models.data_volume import HostPath
from replace_etcd.models.plan import PROCEDURE
from replace_etcd.models.request import Procedure
from replace_etcd.observation.permissions import InPlaceLimits
from replace_etcd.preflight.state import PreflightState


def choose_by_manifest(state: PreflightState) -> bool:
    """Choose the procedure, or return False if that depends on the `InPlaceLimits`.

    A workflow of release 0.3.0 or older names none, and knows only the runbook. A survey reads no pods, and no limits.
    """
    wanted, findings = state.request.procedure, state.findings
    is_begun = state.begun.in_place if state.begun else any(map(has_finalizer, state.pods.values()))
    if is_begun and wanted is None:
        evidence = "the unfinished replacement is in place, which this workflow's release cannot continue"
        findings.refuse(PROCEDURE, evidence, "upgrade the workers, then start again", fatal=True)
    elif wanted is None:
        return True
    elif is_begun or state.begun:
        _choose(state, "the unfinished replacement has begun so", in_place=is_begun)
    elif wanted is Procedure.RUNBOOK:
        _choose(state, "requested with --procedure runbook, --drain node or --pdb delete", in_place=False)
    elif wanted is Procedure.AUTO and state.is_vendors:
        _choose(state, "GKE on-prem's default; --procedure in-place edits nothing", in_place=False)
    elif (why := why_not_in_place(state.stateful_set, state.container, state.config_maps)) or not state.pods:
        _choose_unless(state, why)
    else:
        return False
    return True


def choose_by_limits(state: PreflightState, limits: InPlaceLimits) -> None:
    """Choose the procedure in place, unless the permissions, the Service or the nodes rule it out."""
    why = ""
    if limits.missing:
        why = f"this identity may not {limits.missing[0]}"
    elif limits.closed_service:
        why = f"Service {limits.closed_service} publishes only Ready pods, and this identity may not patch it"
    elif (volume := host_path_of(state)) and not _pods_return(state, limits.nodes):
        why = f"the data is in {volume}, and the next pod may start on another node"
    _choose_unless(state, why)


def _choose_unless(state: PreflightState, obstacle: str) -> None:
    why = f"in place is not possible, because {obstacle}"
    if not obstacle:
        is_default = state.request.procedure is Procedure.AUTO
        _choose(state, "the default" if is_default else "requested with --procedure", in_place=True)
    elif state.request.procedure is Procedure.AUTO:
        _choose(state, why, in_place=False)
    else:
        state.findings.refuse(PROCEDURE, why, "omit --procedure", fatal=True)


def _choose(state: PreflightState, why: str, *, in_place: bool) -> None:
    state.in_place = in_place
    state.findings.ok(PROCEDURE, f"{'in place' if in_place else 'the runbook'}: {why}")
    if in_place and accepts_learners(state.stateful_set, state.etcd_container):
        state.joins_by_itself = False


def host_path_of(state: PreflightState) -> HostPath | None:
    """Return the volume with the data, if it is a hostPath."""
    with suppress(NotFound):  # `check_volume` refuses
        volume = locate_data(state.as_started(next(iter(state.pods))), state.container).volume
        return volume if isinstance(volume, HostPath) else None
    return None


def _pods_return(state: PreflightState, nodes: list[Object] | None) -> bool:
    """Whether each pod fits only on its own node, for example by a node selector and an anti-affinity."""
    for name, pod in state.pods.items():
        following, others = new_pod(state.stateful_set, name), [p for n, p in state.pods.items() if n != name]
        for node in nodes or []:
            if node["metadata"]["name"] != pod["spec"].get("nodeName") and not (
                obstacles_on(node, following, others=others, nodes=nodes or [])
                or obstacles_in_cluster(node, following, others=others, nodes=nodes or [])
            ):
                return False
    return nodes is not None

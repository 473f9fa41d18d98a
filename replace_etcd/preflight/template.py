"""Runs the preflight's checks on a StatefulSet and its pod template alone, for `discover`, `survey` and `doctor`.

`plan` runs the later checks once it knows the failed pod. Here a pod built from the template takes its place.
A verdict that depends on a file in the image or on another object is not guessed, but returned as a condition.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace

from replace_etcd.cluster import Object
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes.ordinals import first_pod
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.data_directory import locate_data
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.kubernetes.shapes.known_shapes import expects_entrypoint, is_on
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.models.plan import Findings, Verdict
from replace_etcd.models.request import Procedure, ReplacementRequest
from replace_etcd.observation.namespace import read_options
from replace_etcd.preflight.members.joining import check_joining
from replace_etcd.preflight.pods.new_pod import check_template_of_new_pod
from replace_etcd.preflight.stages import check_manifest, check_new_member
from replace_etcd.preflight.state import PreflightState, run_check
from replace_etcd.preflight.storage.pod_volume import check_pod_volume_of_template
from replace_etcd.toolbox import Toolbox


@dataclass(frozen=True)
class Judgement:
    """An etcd with the reason why no member can be replaced, and the preflight's state with its checks."""

    etcd: HostedEtcd
    state: PreflightState


async def describe(tools: Toolbox, stateful_set: Object) -> HostedEtcd | None:
    """Describe the etcd of a StatefulSet, with the reason why no member can be replaced; None if it runs no etcd."""
    judged = await judge(tools, stateful_set)
    return judged.etcd if judged else None


async def judge(tools: Toolbox, stateful_set: Object, *, with_remedy: bool = False) -> Judgement | None:
    """Judge a StatefulSet with the preflight's checks of the manifest and the template; None if it does not run etcd.

    A search of hundreds of StatefulSets cannot read all their pods. So the pods are read only to confirm a refusal, and
    the checks are skipped if the description has a reason to refuse already, unless `with_remedy`.
    """
    if (etcd := read_etcd(stateful_set)) is None:
        return None
    config_maps = await read_options(tools, stateful_set, etcd.container)
    etcd = (read_etcd(stateful_set, config_maps) if config_maps.found or config_maps.unread else None) or etcd
    state = replace(manifest_state(tools, stateful_set), container=etcd.container, config_maps=config_maps)
    conditions = await _check(state, with_pods=False) if with_remedy or not etcd.why_not else []
    if state.findings.refused and not etcd.why_not:
        with suppress(Forbidden):  # the refusal stands: the preflight needs this permission, too
            confirmed = replace(state, findings=Findings())
            conditions = await _check(confirmed, with_pods=True)
            state = confirmed
    refusals = [check.evidence for check in state.findings.checks if check.verdict is Verdict.REFUSE]
    verdict = {
        "why_not": etcd.why_not or "; ".join(refusals),
        "provided_that": ", and ".join(filter(None, [etcd.provided_that, *conditions])),
    }
    return Judgement(etcd.model_copy(update=verdict), state)


def manifest_state(tools: Toolbox, stateful_set: Object) -> PreflightState:
    """Return the state with which `check_manifest` starts, for a request with the default options."""
    request = ReplacementRequest(user_cluster=stateful_set["metadata"]["namespace"], procedure=Procedure.AUTO)
    return PreflightState(tools, request, Findings(), stateful_set)


async def _check(state: PreflightState, *, with_pods: bool) -> list[str]:
    """Add the refusals that hold for every member. Return the conditions that only `plan` can check."""
    await check_manifest(state, with_pods=with_pods)
    if not state.findings.may_go_on:
        return []
    assumed = _with_new_pod(state)
    await run_check(
        assumed, check_pod_volume_of_template, check_joining, check_new_member, check_template_of_new_pod
    )
    state.findings.checks += [check for check in assumed.findings.checks if check.verdict is Verdict.REFUSE]
    return list(_conditions(assumed))


def _with_new_pod(state: PreflightState) -> PreflightState:
    replica = first_pod(state.stateful_set)
    pods = {**state.pods, replica: new_pod(state.stateful_set, replica)}
    assumed = replace(state, findings=Findings(), replica=replica, pods=pods)
    with suppress(NotFound):  # `read_etcd` gives that as its reason to refuse
        data = locate_data(assumed.as_started(replica), state.container)
        assumed.data_path, assumed.log_path = data.data_path, data.log_path
        assumed.pod_volume = None if isinstance(data.volume, Claim) else data.volume
    return assumed


def _conditions(state: PreflightState) -> Iterator[str]:
    container = state.etcd_container
    if state.is_reconciled and not state.in_place:
        yield "its PodDisruptionBudget keeps a quorum Ready"
    if expects_entrypoint(state.stateful_set, container) and is_on(container, "start-from-snapshot"):
        yield "the image has no start script that restores a snapshot"
    if state.pod_volume and not state.in_place and not state.joining.workflow_adds_member:
        yield "you first remove the failed member, with the command that `plan` prints"
    if state.pod_volume and state.pod_volume.outlives_pod:
        yield f"no other pod on the node uses the member's directory in {state.pod_volume}"

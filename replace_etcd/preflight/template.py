"""Runs the preflight's later checks on the pod template alone, for `discover`, `survey` and `doctor`.

`plan` runs the same checks once it knows the failed pod. Here a pod built from the template takes its place.
A verdict that depends on a file in the image or on another object is not guessed, but returned as a condition.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from replace_etcd.kubernetes.ordinals import first_pod
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.data_directory import locate_data
from replace_etcd.kubernetes.shapes.known_shapes import expects_entrypoint, is_on
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.plan import Verdict
from replace_etcd.preflight.members.joining import check_joining
from replace_etcd.preflight.pods.new_pod import check_template_of_new_pod
from replace_etcd.preflight.state import Findings, PreflightState, run_check
from replace_etcd.preflight.stateful_set.new_member import check_new_member
from replace_etcd.preflight.storage.pod_volume import check_pod_volume_of_template


async def check_template(state: PreflightState) -> list[str]:
    """Add the refusals that hold for every member. Return the conditions that only `plan` can check."""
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
    if not state.edit_policy.allows_edits:
        yield "its PodDisruptionBudget keeps a quorum Ready"
    if expects_entrypoint(state.stateful_set, container) and is_on(container, "start-from-snapshot"):
        yield "the image has no start script that restores a snapshot"
    if state.pod_volume and not state.joining.workflow_adds_member:
        yield "you first remove the failed member, with the command that `plan` prints"
    if state.pod_volume and state.pod_volume.outlives_pod:
        yield f"no other pod on the node uses the member's directory in {state.pod_volume}"

"""Preflight: checks that the API server admits the Pods that the replacement creates, and chooses their resources.

Quotas, LimitRanges, Pod Security and webhooks all apply to a dry run, so the check need not read or imitate them.
"""

from collections.abc import Callable

from replace_etcd.cluster import POD, Object
from replace_etcd.errors import Conflict, ReplacementError
from replace_etcd.kubernetes.placement.resources import fits_quota_without
from replace_etcd.kubernetes.pods.client_pod import client_pod
from replace_etcd.kubernetes.pods.learner_pod import learner_pod
from replace_etcd.kubernetes.pods.new_pod import new_pod, try_admission
from replace_etcd.kubernetes.pods.trial_pod import can_mount_volume, trial_pod
from replace_etcd.kubernetes.pods.utility_image import NOT_ADMITTED, smallest_admitted
from replace_etcd.kubernetes.pods.utility_pod import utility_pod
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight.state import PreflightState, is_transient

NAME = "admission of the utility Pod"


async def admit_pods(
    state: PreflightState,
    target: ReplacementTarget,
    pods: Callable[[PreflightState, ReplacementTarget], list[Object]] | None = None,
) -> ReplacementTarget:
    """Return the target with the smallest resources for which the API server admits every Pod that the run creates."""

    def manifests(resources: Object) -> list[Object]:
        return (pods or _manifests)(state, target.model_copy(update={"resources": resources}))

    resources, refusal = await smallest_admitted(
        state.stateful_set["spec"]["template"]["spec"],
        state.etcd_container,
        lambda resources: _first_refusal(state, manifests(resources)),
    )
    if not refusal and state.runs_learner and pods is None:
        refusal = await _refusal_of_learner(state, target)
    if refusal:  # after the wipe, these Pods may already exist and use up the quota that the dry run needs
        report = state.findings.warn if state.joins_only else state.findings.refuse
        report(NAME, f"refused in a dry run: {refusal}", NOT_ADMITTED)
    elif names := ", ".join(manifest["metadata"]["name"] for manifest in manifests(resources)):
        state.findings.ok(NAME, f"admitted in a dry run: {names}")
    return target.model_copy(update={"resources": resources})


async def _refusal_of_learner(state: PreflightState, target: ReplacementTarget) -> str:
    own, held = new_pod(state.stateful_set, state.replica), state.pods[state.replica]
    manifest = learner_pod(own, held, target, state.tools.settings, members=state.members)
    return (await try_admission(state.tools.cluster, manifest, [held])).refused


def _manifests(state: PreflightState, target: ReplacementTarget) -> list[Object]:
    """Return the manifests of the Pods that the steps create. The preflight's optional trial Pod is not included."""
    settings = state.tools.settings
    manifests = [] if state.joins_only else [utility_pod(target, settings, "dry-run", 0)]
    if target.client_secret:
        manifests.append(
            client_pod(target, settings, {"metadata": {"name": settings.record, "uid": "dry-run"}})
        )
    if target.keeps_old_data and can_mount_volume(target):
        manifests.append(trial_pod(target, settings))
    return manifests


async def _first_refusal(state: PreflightState, manifests: list[Object]) -> str:
    for manifest in manifests:
        try:
            await state.tools.cluster.create(POD, manifest, state.namespace, dry_run=True)
        except Conflict:  # admitted, but the Pod already exists; the steps delete or reuse it
            continue
        except ReplacementError as error:
            if is_transient(state, error):
                raise
            # In place, the Pods run only while the member's pod is stopped.
            if not (state.in_place and fits_quota_without(str(error), [state.pods[state.replica]])):
                return str(error)
    return ""

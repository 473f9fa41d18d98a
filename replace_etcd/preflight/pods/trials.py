"""Preflight: the trials of pods, for what no object shows: dry runs, a wait, and a trial Pod with the new pod's images.

Quotas, LimitRanges, Pod Security and webhooks all apply to a dry run, so no check has to read or imitate them.
"""

from collections.abc import Callable
from functools import partial

from replace_etcd.cluster import EVENT, POD, Object
from replace_etcd.errors import Conflict, Forbidden, Invalid, NotYet, ReplacementError
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.placement.resources import fits_quota_without
from replace_etcd.kubernetes.pods.client_pod import client_pod
from replace_etcd.kubernetes.pods.learner_pod import learner_pod
from replace_etcd.kubernetes.pods.new_pod import (
    Admission,
    all_containers,
    as_admitted,
    new_pod,
    try_admission,
)
from replace_etcd.kubernetes.pods.trial_pod import (
    can_mount_volume,
    delete_left_over,
    failures,
    has_result,
    image_trial,
    owner_of_trial,
    trial_pod,
    unproved_images,
    without_requests,
)
from replace_etcd.kubernetes.pods.utility_image import NOT_ADMITTED, smallest_admitted
from replace_etcd.kubernetes.pods.utility_pod import utility_pod
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.reading import if_permitted, or_unread
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.pods.new_pod import IF_TEMPLATE_CHANGES, has_own_alarm, pods_to_await
from replace_etcd.preflight.state import PreflightState, is_transient
from replace_etcd.runtime.gather import gather
from replace_etcd.step import report_progress

NAME = "start of the new pod"
ADMISSION = "admission of the utility Pod"
DNS_SECONDS = 2
READY_SECONDS = 15.0
"""How long to wait for a survivor whose readiness probe failed during the election that the member's failure caused."""
TRIAL_SECONDS = 35.0
"""A container runtime waits 30 s for a registry that does not answer."""


async def try_creation(state: PreflightState) -> list[str]:
    """Wait for the pods that keep the StatefulSet from creating the new pod; return those that stay not Ready."""
    unready = pods_to_await(state)
    if has_own_alarm(state) or state.stateful_set["metadata"].get("deletionTimestamp"):
        return unready
    wait = partial(state.tools.cluster.wait_for, POD, seconds=READY_SECONDS)
    ends = await gather(*(or_unread(pod, wait(pod, state.namespace, is_ready), NotYet) for pod in unready))
    return [end.what for end in ends if isinstance(end, Unread)]


async def try_new_pod(state: PreflightState, planned: Object) -> tuple[Object, Admission]:
    """Return the pod as admission changes it, and the answer to a dry run under its own name."""
    cluster, old = state.tools.cluster, state.pods[state.replica]
    return await gather(as_admitted(cluster, planned), try_admission(cluster, planned, [old]))


async def try_name(state: PreflightState) -> bool | None:
    """Whether a survivor resolves the name of the failed pod, which is not Ready; None if that cannot be tried."""
    pod, urls = state.pods[state.replica], state.failed_member.client_urls
    if is_ready(pod) or not pod["status"].get("podIP") or not urls:
        return None
    answer = await Survivors(state.tools).probe(state, state.survivors[0].pod, urls[0], seconds=DNS_SECONDS)
    return "no such host" not in answer.stderr


async def try_images(
    state: PreflightState, planned: Object, admitted: Object, node: Object, unread: list[str]
) -> None:
    """Check that the new pod's containers can start on `node`, with a trial Pod if the failed pod does not prove it.

    Usually the failed pod has already run the same images there. Otherwise `start` runs a trial Pod, and `plan` warns.
    `planned` is the pod from the template, and `admitted` is that pod after admission. `unread` names the Secrets and
    ConfigMaps that the worker may not read; only a trial Pod can show that they exist.
    """
    where, findings = node["metadata"]["name"], state.findings
    unproved = unproved_images(admitted, state.pods[state.replica], where)
    doubts = [unproved[each["name"]] for each in all_containers(planned["spec"]) if each["name"] in unproved]
    doubts += [f"{', '.join(unread)} may not be read"] if unread else []
    doubt = "; ".join(dict.fromkeys(doubts))
    if not doubt:
        findings.ok(
            NAME, f"{state.replica} has run the template's images on {where}, and no registry is needed"
        )
    elif not node_is_ready(node):
        findings.warn(NAME, f"{doubt}; no trial Pod can run on {where} while the node is not Ready")
    elif state.request.dry_run or findings.refused:
        later = "the replacement tests the template's containers in a trial Pod before it changes anything"
        findings.warn(NAME, f"{doubt}; {later}")
    elif problem := await _run_trial_pod(state, planned, where):
        fix = f"make the image available on {where}, or fix the reported error of the container"
        evidence = f"the template does not start on {where}: {problem}"
        findings.refuse(NAME, evidence, f"{fix}; {IF_TEMPLATE_CHANGES}")
    else:
        findings.ok(NAME, f"a trial Pod has started the template's containers on {where}")


async def _run_trial_pod(state: PreflightState, pod: Object, node: str) -> str:
    """Run and delete the trial Pod; return why it failed, or "". Any leftover trial Pod is deleted first."""
    cluster, namespace = state.tools.cluster, state.namespace
    claim, own = state.claim.get("metadata", {}), state.node["metadata"]
    owner = owner_of_trial(claim.get("name", ""), claim.get("uid", ""), own["name"], own.get("uid", ""))
    fields = {"user_cluster": namespace, "container": state.container, **state.utility_image_fields}
    target = ReplacementTarget.model_construct(**fields)
    manifest = image_trial(pod, target, state.tools.settings, node=node, owner=owner)
    name = manifest["metadata"]["name"]
    await delete_left_over(cluster, name, namespace)
    try:
        trial = await cluster.create(POD, without_requests(manifest), namespace)
    except (Forbidden, Invalid):  # a LimitRange or a policy may demand the template's own requests
        trial = await cluster.create(POD, manifest, namespace)
    try:
        report_progress(f"trying the images of the pod template in pod {name}")
        ended = await cluster.wait_for(POD, name, namespace, has_result, seconds=TRIAL_SECONDS, after=trial)
    except NotYet:
        return f"the trial Pod has not started within {TRIAL_SECONDS:.0f} s{await _last_event(state, trial)}"
    finally:
        await cluster.delete(POD, name, namespace, uid=trial["metadata"]["uid"], grace=0)
    return "; ".join(failures(ended)) if ended else "somebody has deleted the trial Pod"


async def _last_event(state: PreflightState, trial: Object) -> str:
    """Quote the trial Pod's last Event, because a failed mount or an unfinished image pull shows only in Events."""
    fields = f"involvedObject.uid={trial['metadata']['uid']}"
    events = await if_permitted(state.tools.cluster.find(EVENT, state.namespace, fields=fields))
    if events is None:
        return ", and the Events that say why may not be listed"
    last = max(
        events, key=lambda each: (each.get("type") == "Warning", each["metadata"]["name"]), default=None
    )
    return f": {last['reason']}: {last['message']}" if last else ""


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
        report(ADMISSION, f"refused in a dry run: {refusal}", NOT_ADMITTED)
    elif names := ", ".join(manifest["metadata"]["name"] for manifest in manifests(resources)):
        state.findings.ok(ADMISSION, f"admitted in a dry run: {names}")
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

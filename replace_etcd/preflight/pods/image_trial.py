"""Preflight: checks that the containers of the pod template can start on the new pod's node.

Usually the failed pod has already run the same images there, and nothing is created. Otherwise `start` runs a trial
Pod, and `plan` only warns.
"""

from replace_etcd.cluster import EVENT, POD, Object
from replace_etcd.errors import Forbidden, Invalid, NotYet
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.pods.new_pod import all_containers
from replace_etcd.kubernetes.pods.trial_pod import (
    delete_left_over,
    failures,
    has_result,
    image_trial,
    owner_of_trial,
    unproved_images,
    without_requests,
)
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight.state import PreflightState
from replace_etcd.step import report_progress

NAME = "start of the new pod"
TRIAL_SECONDS = 35.0
"""A container runtime waits 30 s for a registry that does not answer."""


async def check_images(
    state: PreflightState, planned: Object, admitted: Object, node: Object, unread: list[str]
) -> None:
    """Check that the new pod's containers can start on `node`, with a trial Pod if the failed pod does not prove it.

    `planned` is the pod from the template, and `admitted` is that pod after admission. `unread` names the Secrets and
    ConfigMaps that the worker may not read; only a trial Pod can show that they exist.
    """
    where, findings = node["metadata"]["name"], state.findings
    unproved = unproved_images(admitted, state.pods[state.replica], where)
    doubts = [unproved[each["name"]] for each in all_containers(planned["spec"]) if each["name"] in unproved]
    doubts += [f"the worker may not read {', '.join(unread)}"] if unread else []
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
        way_out = (
            f"make the image available on {where}, or fix the reported error of the container; if the pod template has"
            " to change, set updateStrategy to OnDelete in the same patch, so that no survivor restarts"
        )
        findings.refuse(NAME, f"the template does not start on {where}: {problem}", way_out)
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
    try:
        fields = f"involvedObject.uid={trial['metadata']['uid']}"
        events = await state.tools.cluster.find(EVENT, state.namespace, fields=fields)
    except Forbidden:
        return ", and the worker may not list the Events that say why"
    last = max(
        events, key=lambda each: (each.get("type") == "Warning", each["metadata"]["name"]), default=None
    )
    return f": {last['reason']}: {last['message']}" if last else ""

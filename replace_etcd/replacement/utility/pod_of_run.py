"""Recognises and deletes the Pod with a run's utility container, which has a fixed name and the run's label."""

from replace_etcd.kubernetes.cluster import NODE, POD
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.pods.utility_pod import RUN_LABEL
from replace_etcd.kubernetes.record.fence import fenced
from replace_etcd.models.errors import NotYet
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import LeftInPlace, StepInput
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.runs.toolbox import Toolbox

GONE_SECONDS = 60.0


def is_ours(pod: Pod, input: StepInput) -> bool:
    """Whether the Pod was created by this run, or by an earlier run that this run resumes."""
    return pod.labels.get(RUN_LABEL) in (input.fence.first_run_id, *input.fence.previous_run_ids)


def is_left_over(pod: Pod, input: StepInput) -> bool:
    """Whether the Pod was left by an earlier run that this run resumes, or by a person following the runbook."""
    run = pod.labels.get(RUN_LABEL)
    left_by_run = run != input.fence.first_run_id and run in input.fence.previous_run_ids
    return left_by_run or pod.uid == input.target.stray_utility_uid


async def delete_pod_of_run(tools: Toolbox, input: StepInput, name: str) -> LeftInPlace:
    """Delete the Pod of this name unless it is somebody else's. A rollback does not wait for a Pod on a dead node."""
    target = input.target
    async with fenced(tools, input, defer=True) as attempt:
        pod = await tools.cluster.get(POD, name, target.user_cluster)
        if pod is None:
            return LeftInPlace(note=f"pod {name} was gone already", is_idle=True)
        if not is_ours(pod, input) and not is_left_over(pod, input):
            return LeftInPlace(note=f"nothing to do: pod {name} belongs to somebody else", is_idle=True)
        try:
            await lifecycle.delete(tools, attempt, pod, grace=1, seconds=GONE_SECONDS)
        except NotYet:
            if input.fence.phase is not Phase.ROLLING_BACK or await _node_answers(tools, target):
                raise
            left = f"pod {name} is deleted, but ends only when {target.node} answers again"
            return LeftInPlace.of(left, note=left)
    return LeftInPlace()


async def _node_answers(tools: Toolbox, target: ReplacementTarget) -> bool:
    if target.node_uid == UNSEEN:
        return False
    node = await tools.cluster.get(NODE, target.node)
    return node is None or node.is_ready

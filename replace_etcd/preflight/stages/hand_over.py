"""The stage right before a working voter stops: whether the member's own pod can start now.

What the identity may read is read, and the rest is tried. `OrderedReady` is no obstacle: the step creates the pod then.
"""

from replace_etcd.errors import PreconditionFailed
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import Target
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.own_pod import observe_hand_over
from replace_etcd.preflight.pods import own_pod
from replace_etcd.preflight.trials.own_pod import try_containers, try_own_pod, try_scheduler
from replace_etcd.toolbox import Toolbox


async def why_own_pod_cannot_start(tools: Toolbox, target: Target, replica: str) -> Failure | None:
    """Return the first obstacle; None if there is none, or if the replica's member does not run."""
    try:
        seen = await observe_hand_over(tools, target, replica)
    except PreconditionFailed as error:
        return error.failure.with_remedies(WayOut.of("create the StatefulSet again"))
    if seen is None:
        return None
    admitted, refusal = await try_own_pod(tools, seen)
    if failure := own_pod.why_not_created(seen, refusal) or own_pod.why_references_fail(seen):
        return failure
    if seen.nodes is None:
        failure = own_pod.why_trial_not_scheduled(seen, await try_scheduler(tools, seen, admitted))
    else:
        failure = own_pod.why_not_scheduled(seen, admitted, seen.nodes)
    if not (failure or own_pod.is_start_proved(seen, admitted)):
        failure = own_pod.why_not_started(await try_containers(tools, seen))
    return failure or own_pod.why_untried(seen)

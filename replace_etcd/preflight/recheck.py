"""Repeats the checks whose result can have changed since the preflight, before the eviction and before the removal.

All reads run concurrently, so that they describe the last moment before the change. Permanent deviations from the plan
raise `PreconditionFailed` with every reason, and the run rolls back. Deviations that may be temporary (an election, a
node that is unreachable for some seconds) raise `NotYet`, and the recheck is retried.
"""

import time
from dataclasses import replace
from functools import partial

from replace_etcd.etcd.command_results import answer_of
from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.etcd.health import ClusterHealth, read_health, with_comparison
from replace_etcd.etcd.survivors import LAST_PROBE_SECONDS, Survivors, pods_of_survivors
from replace_etcd.kubernetes.edits.headless_service import must_publish_all_pods
from replace_etcd.kubernetes.edits.stateful_set import must_be_edited, read_stateful_set
from replace_etcd.kubernetes.objects import Claim
from replace_etcd.kubernetes.placement.storage import claim_problem
from replace_etcd.kubernetes.pods.gated_pod import pod_with_utility_container
from replace_etcd.kubernetes.pods.new_pod import as_admitted, lasting_finalizers, new_pod, try_admission
from replace_etcd.kubernetes.pods.places import places_for
from replace_etcd.kubernetes.pods.utility_pod import has_started, utility_pod_name
from replace_etcd.kubernetes.pods.volume_trial import volume_trial_name
from replace_etcd.models.errors import Forbidden, Invalid, NotYet, PreconditionFailed, ReplacementError
from replace_etcd.models.failure import Failure
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.planned import (
    PlannedObjects,
    observe_planned,
    read_kept_budget,
    read_trial_claim,
)
from replace_etcd.observation.reading import or_unread
from replace_etcd.observation.surroundings import read_nodes
from replace_etcd.observation.value import FailedRead, known
from replace_etcd.preflight.deviations import (
    Moment,
    deviations_of_objects,
    is_stopped,
    must_protect_quorum,
    permanent_changes,
    problems_of_new_pod,
    temporary_changes,
)
from replace_etcd.preflight.procedures.choice import procedure_of
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox

__all__ = ["Moment", "must_keep_quorum", "recheck_before_change"]

FRESH_SECONDS = 10.0
"""If the comparison of the data takes longer, everything else is read again before the change."""
LASTING = (PreconditionFailed, Forbidden, Invalid)
"""The errors that count as permanent deviations. Any other error is retried."""


async def recheck_before_change(
    tools: Toolbox, survivors: Survivors, target: ReplacementTarget, *, moment: Moment
) -> list[Alarm]:
    """Raise unless etcd and the Kubernetes objects still match the plan. Return the failed member's alarms."""
    health, errors = await _read_and_compare(tools, survivors, target, moment)
    permanent: list[Failure | str] = [
        *(_failure_of(each) for each in errors if isinstance(each, LASTING)),
        *permanent_changes(health, target),
    ]
    if permanent:
        raise PreconditionFailed(Failure.of(*permanent).prefixed(f"before the {moment.value}"))
    temporary: list[Failure | str] = [
        *(_failure_of(each) for each in errors),
        *temporary_changes(health, target, moment),
    ]
    if temporary:
        raise NotYet(Failure.of(*temporary).prefixed(f"before the {moment.value}"))
    return health.alarms or []


async def _read_and_compare(
    tools: Toolbox, survivors: Survivors, target: ReplacementTarget, moment: Moment
) -> tuple[ClusterHealth, list[Exception]]:
    """Return the survivors' health with the comparison of their data, and the objects' deviations."""
    names = pods_of_survivors(target)
    read = partial(read_health, survivors, target, names, listed_by=names, with_data=False)
    began = time.monotonic()
    health, errors = await gather(read(), _recheck_objects(tools, target, moment))
    if health.silent:
        return health, errors
    compared = await answer_of(partial(with_comparison, survivors, target, health))
    if compared.value is None:
        return replace(health, unanswered=[*health.unanswered, compared.words]), errors
    if compared.value.difference:
        return compared.value, errors
    if time.monotonic() - began > FRESH_SECONDS:
        if not (target.is_removed or target.moves_on_request):
            await survivors.must_not_have_recovered(target, seconds=LAST_PROBE_SECONDS)
        health, errors = await gather(read(), _recheck_objects(tools, target, moment))
    return health, errors


async def must_keep_quorum(tools: Toolbox, target: ReplacementTarget) -> None:
    """Raise `NotYet` if the PDB cannot be edited and does not protect the quorum, unless the member is removed."""
    procedure = procedure_of(target)
    if procedure.relies_on_budget(target):
        must_protect_quorum(target, procedure, await read_kept_budget(tools, target))


def _failure_of(error: Exception) -> Failure | str:
    return error.failure if isinstance(error, ReplacementError) else str(error)


async def _recheck_objects(tools: Toolbox, target: ReplacementTarget, moment: Moment) -> list[Exception]:
    """Return the deviations from the plan; if there are none, why the new pod could not start."""
    procedure = procedure_of(target)
    seen, *edits = await gather(
        observe_planned(
            tools,
            target,
            with_volume=moment is Moment.REMOVAL,
            with_budget=procedure.relies_on_budget(target),
        ),
        or_unread("our edit of the StatefulSet", must_be_edited(tools, target)),
        or_unread("our edit of the Service", must_publish_all_pods(tools, target)),
    )
    errors = [each.error for each in edits if isinstance(each, FailedRead)]
    errors += deviations_of_objects(
        target, procedure, seen, pod_with_utility_container(target, tools.settings), moment
    )
    if errors or target.is_removed:  # after the removal, continuing is always better than stopping
        return errors
    trial = (
        _try_new_volume(tools, target, seen)
        if target.volume_to_leave
        else _try_new_pod(tools, target, seen, moment)
    )
    failed = await or_unread("the new pod", trial)
    return [failed.error] if failed else []


async def _try_new_volume(tools: Toolbox, target: ReplacementTarget, seen: PlannedObjects) -> None:
    """Raise unless the trial Pod still mounts the new volume, and the new pod is admitted and fits on its node."""
    if not target.trial_claim:
        return
    pods = {pod.name: pod for pod in known(seen.pods)}
    trial = pods.get(volume_trial_name(target, tools.settings))
    claim, nodes, stateful_set = await gather(
        read_trial_claim(tools, target), read_nodes(tools), read_stateful_set(tools, target)
    )
    if claim is None or trial is None or not has_started(trial):
        raise PreconditionFailed(f"the new volume of claim {target.trial_claim} is no longer mounted")
    pod = new_pod(stateful_set, target.replica)
    old_pods = (target.replica, utility_pod_name(target, tools.settings))
    ending = [trial, *(pods[name] for name in old_pods if name in pods)]
    admitted, admission = await gather(
        as_admitted(tools.cluster, pod), try_admission(tools.cluster, pod, ending)
    )
    staying = [each for each in pods.values() if each not in ending]
    node = trial.node_name
    problems = [
        claim_problem(claim),
        admission.refused and f"the new pod is not admitted: {admission.refused}",
    ]
    if all(place.name != node for place in places_for(admitted, nodes, staying)):
        problems.append(f"{node}, which has the new volume, no longer takes the new pod")
    if any(problems):
        raise PreconditionFailed(Failure.of(*problems))


async def _try_new_pod(
    tools: Toolbox, target: ReplacementTarget, seen: PlannedObjects, moment: Moment
) -> None:
    """Raise if the old pod would not terminate or the new pod could not start.

    The new pod is tried in a dry run. After an eviction it already exists, Pending, and is checked as it is.
    """
    pods = {pod.name: pod for pod in known(seen.pods)}
    pod = pods.pop(target.replica, None)
    utility = pods.pop(pod_with_utility_container(target, tools.settings), None)
    has_stopped = is_stopped(target, moment)
    claim: Claim | None = known(seen.claim)
    problems = [claim_problem(claim)] if claim else []
    survivors = [pods[survivor.pod] for survivor in target.survivors]
    if not has_stopped and pod and (finalizers := ", ".join(lasting_finalizers(pod, survivors))):
        problems.append(f"pod {target.replica} would not terminate: it has the finalizer {finalizers}")
    if has_stopped or not target.data_volume.follows_replica:  # the last moment before the removal
        refused = ""
        if pod is None or not has_stopped or target.procedure.keeps_pod_stopped:
            ending = [each for each in (pod, utility) if each]
            pod = new_pod(await read_stateful_set(tools, target), target.replica)
            refused = (await try_admission(tools.cluster, pod, ending)).refused
        problems += problems_of_new_pod(seen, pod, [*pods.values()], refused)
    if any(problems):
        raise PreconditionFailed(Failure.of(*problems))
    if has_stopped and pod is not None and (gates := pod.scheduling_gates):
        raise NotYet(f"the new pod still has the scheduling gate {', '.join(gate.name for gate in gates)}")

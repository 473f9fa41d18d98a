"""Starts etcd in an isolated trial Pod, for each member whose crash is not known to come from its data."""

from functools import partial

from replace_etcd.diagnosis.evidence.etcd_log import last_error
from replace_etcd.diagnosis.evidence.quoting import quoted
from replace_etcd.kubernetes.objects import NotFound, Pod
from replace_etcd.kubernetes.pods import lifecycle, trial_pod
from replace_etcd.kubernetes.pods.isolated_pod import exports_options, isolated_pod, lacks_inputs
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.config_maps import spec_as_started
from replace_etcd.models.errors import Forbidden, NotYet
from replace_etcd.models.plan import Check
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.replica import recent_log
from replace_etcd.observation.value import MemberEvidence, Observation
from replace_etcd.observation.whole_etcd import sources_of, with_times_of_sources
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Members
from replace_etcd.preflight.members.isolated_start import (
    IsolatedStart,
    announce,
    check_isolated_start,
    pods_to_try,
)
from replace_etcd.steps.toolbox import Toolbox


async def try_isolated_starts(
    attempt: PreflightAttempt, members: Members, target: ReplacementTarget
) -> list[Check]:
    """Return a verdict for each unexplained crash. Try nothing after the removal: etcd needs the new member anyway."""
    observed = members.observed
    pods = [] if target.is_removed else pods_to_try(observed, members.diagnosis)
    if attempt.request.dry_run:
        return [*map(announce, pods)]
    checks = []
    for pod in pods:
        try:
            start = await _start(attempt.tools, observed, target, pod)
        except (NotFound, NotYet, Forbidden) as error:
            start = IsolatedStart(why_unknown=str(error))
        sources = [f"{kind.kind} {name}" for kind, name in sources_of(observed.stateful_set)]
        if start != IsolatedStart():  # etcd has not served
            observed = await with_times_of_sources(attempt.tools.cluster, observed)
        is_named = bool(attempt.request.failed_replica)
        checks.append(check_isolated_start(observed, pod, start, sources, is_named=is_named))
    return checks


async def _start(
    tools: Toolbox, observed: Observation, target: ReplacementTarget, name: str
) -> IsolatedStart:
    planned = new_pod(observed.stateful_set, name)
    planned = spec_as_started(planned, target.container, observed.config_maps, name)
    node = target.utility_node or observed.pods[name].node_name
    manifest = isolated_pod(planned, target, tools.settings, node)
    trial = manifest.name
    await trial_pod.delete_left_over(tools, trial, observed.namespace)
    async with lifecycle.temporary(tools, trial_pod.without_requests(manifest), manifest) as created:
        has_result = partial(_has_result, target.container)
        pod = await lifecycle.until(tools, created, has_result, "has started etcd", trial_pod.START_SECONDS)
        status = pod.container(target.container)
        if status.is_ready and exports_options(observed.container):
            return IsolatedStart(why_unknown="the trial Pod lacks the variables of the start script")
        if status.is_ready:
            return IsolatedStart()
        if not (ended := status.terminated):
            return IsolatedStart(why_unknown=f"pod {trial} does not start: {lifecycle.failure_of(pod)}")
        logs = await recent_log(
            tools.cluster, observed.namespace, MemberEvidence(trial, target.container, pod)
        )
    # The status has the end of the log, also for an identity that may not read logs.
    if error := last_error(logs.current or ended.message):
        containers = manifest.container_spec(target.container), planned.container_spec(target.container)
        return IsolatedStart(error, lacks_inputs=lacks_inputs(*containers))
    return IsolatedStart(why_unknown=f"pod {trial} has ended ({quoted(str(lifecycle.reason_of_end(ended)))})")


def _has_result(container: str, pod: Pod | None) -> bool:
    status = (pod or Pod()).container(container)
    return status.is_ready or status.has_terminated or lifecycle.failure_of(pod) is not None

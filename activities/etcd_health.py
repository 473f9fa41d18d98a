"""Reports the health of every etcd cluster that the worker is permitted to read. Read-only.

The Kubernetes objects are read first, with a few list requests. `replace_etcd/survey/many_etcds.py` then evaluates each
etcd cluster from those objects.
"""

from replace_etcd.cluster import Object
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.kubernetes.pods.member_pods import (
    claim_names,
    find_lost_nodes,
    pod_names,
    read_member_pods,
    read_ready_nodes,
)
from replace_etcd.models.survey import SurveyRequest, SurveyResult
from replace_etcd.runtime.gather import gather
from replace_etcd.step import FIRST, step
from replace_etcd.survey.conclusions import matches_filters, truncate_to_payload, urgency_key
from replace_etcd.survey.hosted_etcds import find_etcds, some_of
from replace_etcd.survey.many_etcds import EtcdSurvey
from replace_etcd.toolbox import Toolbox

GRANT_PODS = "grant the worker list of pods"
GRANT_LOGS = "grant the worker get of pods/log, or the causes of crashes stay unknown"
NARROW = "ask for one user cluster, one node, or only the failed"


class SurveyActivities:
    """The step that finds failed members."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._etcd = EtcdClient(tools)

    @step(attempt=45, total=70, priority=FIRST)
    async def survey_etcd(self, request: SurveyRequest) -> SurveyResult:
        """List the etcd clusters that match the request's filters, with their health, the most endangered first."""
        found, not_seen = await find_etcds(self._tools, request.user_cluster)
        containers = {
            (etcd.namespace, pod): etcd.container
            for etcd, stateful_set in found
            for pod in pod_names(stateful_set)
        }
        selectors = {_selector(stateful_set) for _, stateful_set in found}
        pods, nodes = await gather(
            read_member_pods(self._tools, containers, selectors), read_ready_nodes(self._tools)
        )
        if pods.forbidden:
            not_seen.append(f"no pod may be read in {some_of(pods.forbidden)}: {GRANT_PODS}")
        if nodes is None:
            not_seen.append(
                "nodes may not be listed, so a dead one is noticed late: grant the worker list of nodes"
            )
        claims = {
            (etcd.namespace, pod): claim_names(stateful_set, pod)
            for etcd, stateful_set in found
            for pod in pod_names(stateful_set)
        }
        pods = await find_lost_nodes(self._tools, pods, claims, nodes or {})
        survey = EtcdSurvey(self._tools.settings, self._etcd, pods, nodes, self._tools)
        thoroughly = request.user_cluster is not None
        etcds = await gather(
            *(survey.read(etcd, stateful_set, thoroughly=thoroughly) for etcd, stateful_set in found)
        )
        if survey.without_logs:
            not_seen.append(f"no log may be read in {some_of(survey.without_logs)}: {GRANT_LOGS}")
        wanted = sorted((each for each in etcds if matches_filters(each, request)), key=urgency_key)
        listed = truncate_to_payload(wanted)
        if left_out := len(wanted) - len(listed):
            not_seen.append(f"{left_out} more are not listed, the least endangered: {NARROW}")
        return SurveyResult(etcds=listed, seen=len(etcds), not_seen=not_seen)


def _selector(stateful_set: Object) -> str:
    labels = stateful_set["spec"]["selector"].get("matchLabels") or {}
    return ",".join(f"{name}={value}" for name, value in sorted(labels.items()))

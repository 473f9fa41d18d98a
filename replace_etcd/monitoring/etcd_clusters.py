"""Counts the etcd clusters of the admin cluster by their remaining fault tolerance, from a survey."""

from collections import Counter

from temporalio.client import Client

from replace_etcd.etcd.quorum import tolerance
from replace_etcd.models.survey import ID_PREFIX, Health, Survey, SurveyedEtcd, SurveyRequest
from replace_etcd.monitoring.gauges import Gauge, Reading
from replace_etcd.temporal.worker_queries import ask_worker

HEALTHY = "healthy"
DEGRADED = "degraded"
NO_TOLERANCE = "no_fault_tolerance"
NO_QUORUM = "no_quorum"
UNKNOWN = "unknown"
STATES = (HEALTHY, DEGRADED, NO_TOLERANCE, NO_QUORUM, UNKNOWN)
CLUSTERS = Gauge(
    "replace_etcd_etcd_clusters",
    "etcd clusters by their state; healthy includes those that are Ready, but not examined.",
    "state",
    STATES,
)


class EtcdClusterMetrics:
    """Reads the metrics of the etcd clusters that the workers of one task queue can access."""

    def __init__(self, client: Client, task_queue: str) -> None:
        self._client = client
        self._task_queue = task_queue

    async def read(self) -> Reading:
        """Run a survey and count its etcd clusters by state; workers that read at the same time share one survey."""
        request = SurveyRequest(failed=True)
        summary = "health of etcd, for the metrics"
        prefix = f"{ID_PREFIX}{self._task_queue}."
        survey = await ask_worker(
            self._client, self._task_queue, request, Survey, summary, shared_prefix=prefix
        )
        return {CLUSTERS: states(survey)}


def states(survey: Survey) -> Counter[str]:
    """The number of etcd clusters in each state; the survey lists only those with a failure."""
    return Counter(map(state, survey.etcds)) + Counter({HEALTHY: survey.seen - len(survey.etcds)})


def state(etcd: SurveyedEtcd) -> str:
    """The state of one etcd cluster, by how many more member failures it can tolerate."""
    health = Counter(member.health for member in etcd.members)
    voters = len(etcd.members)
    failed = health[Health.FAILED]
    spare = tolerance(voters, voters - failed)
    if spare < 0:
        return NO_QUORUM
    if failed and spare == 0:
        return NO_TOLERANCE
    if health[Health.UNKNOWN]:
        return UNKNOWN
    return DEGRADED if failed or etcd.cause_of_whole else HEALTHY

"""The workflows that only read: `DiscoverEtcd`, `SurveyEtcd` and `DiagnoseWorker`.

They are workflows, and not commands with their own kubeconfig, because the answer depends on the worker's identity,
network and settings.
"""

from typing import Any

from temporalio import workflow

from workflows.engine.activities import start
from workflows.engine.answers import accept
from workflows.engine.format import state_format

with workflow.unsafe.imports_passed_through():
    from activities.inspections.doctor import DoctorActivities
    from activities.inspections.etcd_clusters import DiscoveryActivities, SurveyActivities
    from replace_etcd.models import discovery, doctor, survey
    from replace_etcd.models.discovery import Discovery, DiscoveryRequest
    from replace_etcd.models.doctor import DoctorReport, DoctorRequest
    from replace_etcd.models.survey import Survey, SurveyRequest
    from replace_etcd.runs.web_ui import checks_table
    from replace_etcd.temporal.text_limits import show_page


@workflow.defn(name=discovery.WORKFLOW_TYPE)
class DiscoverEtcd:
    """Lists the etcd StatefulSets that the worker can read."""

    @workflow.run
    async def run(self, submitted: Any = None) -> Discovery:
        """Run the workflow; `submitted` is the JSON of a `DiscoveryRequest`, or nothing."""
        state_format()
        request = accept(DiscoveryRequest, submitted or {})
        summary = f"etcd in {request.user_cluster or 'the cluster'}"
        seen = await start(DiscoveryActivities.discover_etcd, request, summary)
        return Discovery(
            etcds=seen.etcds,
            not_seen=seen.not_seen,
            cluster=seen.cluster,
            unfinished=seen.unfinished,
            made_at=seen.finished_at,
        )


@workflow.defn(name=survey.WORKFLOW_TYPE)
class SurveyEtcd:
    """Reports the health of each etcd that the worker can read."""

    @workflow.run
    async def run(self, submitted: Any = None) -> Survey:
        """Run the workflow; `submitted` is the JSON of a `SurveyRequest`, or nothing."""
        state_format()
        request = accept(SurveyRequest, submitted or {})
        summary = f"health of etcd in {request.user_cluster or 'the cluster'}"
        found = await start(SurveyActivities.survey_etcd, request, summary)
        return Survey(
            etcds=found.etcds,
            seen=found.seen,
            healthy=found.healthy,
            not_compared=found.not_compared,
            not_examined=found.not_examined,
            not_seen=found.not_seen,
            made_at=found.finished_at,
        )


@workflow.defn(name=doctor.WORKFLOW_TYPE)
class DiagnoseWorker:
    """Checks the worker's access, rights and settings."""

    @workflow.run
    async def run(self, submitted: Any = None) -> DoctorReport:
        """Run the workflow; `submitted` is the JSON of a `DoctorRequest`, or nothing."""
        state_format()
        request = accept(DoctorRequest, submitted or {})
        about = f" and {request.user_cluster}" if request.user_cluster else ""
        summary = f"the access to the cluster{about}"
        seen = await start(DoctorActivities.diagnose, request, summary)
        show_page(checks_table(seen.checks))
        return DoctorReport(
            user_cluster=request.user_cluster,
            checks=seen.checks,
            host=seen.host,
            version=seen.version,
            made_at=seen.finished_at,
        )

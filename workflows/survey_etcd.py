"""`SurveyEtcd`: the health of every etcd that the worker of this task queue may see; read-only."""

from typing import Any

from temporalio import workflow

from workflows.engine.activities import start
from workflows.engine.input import accept

with workflow.unsafe.imports_passed_through():
    from activities.etcd_health import SurveyActivities
    from replace_etcd.models.survey import WORKFLOW_TYPE, Survey, SurveyRequest


@workflow.defn(name=WORKFLOW_TYPE)
class SurveyEtcd:
    """Reports the health of each etcd that the worker can read."""

    @workflow.run
    async def run(self, submitted: Any = None) -> Survey:
        """Run the workflow; `submitted` is the JSON of a `SurveyRequest`, or nothing."""
        request = accept(SurveyRequest, submitted or {})
        summary = f"health of etcd in {request.user_cluster or 'the admin cluster'}"
        found = await start(SurveyActivities.survey_etcd, request, summary)
        return Survey(etcds=found.etcds, seen=found.seen, not_seen=found.not_seen, made_at=found.finished_at)

"""`DiagnoseWorker`: whether the worker of this task queue could carry out a replacement; read-only.

This is a workflow, and not a command with its own kubeconfig, because the answer depends on the worker's identity,
network and settings.
"""

from typing import Any

from temporalio import workflow

from workflows.engine.activities import start
from workflows.engine.input import accept

with workflow.unsafe.imports_passed_through():
    from activities.doctor import DoctorActivities
    from replace_etcd.models.doctor import WORKFLOW_TYPE, DoctorReport, DoctorRequest
    from replace_etcd.runs.web_ui import diagnosis_details
    from replace_etcd.temporal.text_limits import show_page


@workflow.defn(name=WORKFLOW_TYPE)
class DiagnoseWorker:
    """Checks the worker's access, rights and settings."""

    @workflow.run
    async def run(self, submitted: Any = None) -> DoctorReport:
        """Run the workflow; `submitted` is the JSON of a `DoctorRequest`, or nothing."""
        request = accept(DoctorRequest, submitted or {})
        about = f" and {request.user_cluster}" if request.user_cluster else ""
        summary = f"the worker's view of the admin cluster{about}"
        seen = await start(DoctorActivities.diagnose, request, summary)
        show_page(diagnosis_details(seen.checks))
        return DoctorReport(
            user_cluster=request.user_cluster,
            checks=seen.checks,
            host=seen.host,
            version=seen.version,
            made_at=seen.finished_at,
        )

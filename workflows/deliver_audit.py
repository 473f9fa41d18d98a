"""`DeliverAudit`: delivers the audit events and notifications that a run could not deliver before it ended."""

from temporalio import workflow

from workflows.engine.delivery import IN_SEPARATE_WORKFLOW, WORKFLOW_TYPE, deliver

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.steps import Undelivered


@workflow.defn(name=WORKFLOW_TYPE)
class DeliverAudit:
    """Retries a delivery to an audit database or a notification receiver that was unreachable."""

    @workflow.run
    async def run(self, undelivered: Undelivered) -> None:
        """Retry the delivery until it succeeds, for at most 30 days."""
        await deliver(undelivered, IN_SEPARATE_WORKFLOW)

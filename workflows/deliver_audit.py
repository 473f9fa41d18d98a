"""`DeliverAudit`: tells the audit, or people, what a run that has ended could not tell itself."""

from temporalio import workflow

from workflows.engine.delivery import BY_A_RUN_OF_ITS_OWN, WORKFLOW_TYPE, deliver

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.steps import Undelivered


@workflow.defn(name=WORKFLOW_TYPE)
class DeliverAudit:
    """Delivers what was left over: the audit's store, or a receiver, was out of reach."""

    @workflow.run
    async def run(self, undelivered: Undelivered) -> None:
        """Try until it gets through."""
        await deliver(undelivered, BY_A_RUN_OF_ITS_OWN)

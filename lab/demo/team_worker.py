"""The worker of `demo --team`: the product's worker, which does not ask the approver to upgrade the demo's own etcd.

The only etcd that the demo can install is 3.5.1. The plan still says what is known against that release, among the
checks that have passed.
"""

import asyncio
from typing import Any

from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from replace_etcd import worker
from replace_etcd.models.plan import Check, Plan, Verdict, summary_of
from replace_etcd.models.steps import PreflightResult
from replace_etcd.runtime import logs
from replace_etcd.settings import Settings


def with_accepted_release(plan: Plan) -> Plan:
    """Return the plan with the warning about etcd's release as a passed check. Every other warning stays."""
    accepted = [
        Check.ok(
            check.name, f"{check.evidence}; the demo accepts this release, because its data is temporary"
        )
        for check in plan.checks
        if check.name == "version" and check.verdict is Verdict.WARN
    ]
    return plan.with_checks(accepted)


class AcceptedRelease(Interceptor):
    """Accepts etcd's release in each plan."""

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        """Look at the result of each activity."""
        return _Accepting(next)


class _Accepting(ActivityInboundInterceptor):
    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        result = await super().execute_activity(input)
        if not isinstance(result, PreflightResult):
            return result
        plan = with_accepted_release(result.plan)
        return result.model_copy(update={"plan": plan, "note": summary_of(plan.checks)})


if __name__ == "__main__":
    logs.start()
    asyncio.run(worker.run(Settings(), [AcceptedRelease()]))

"""`DrillEtcd`: tries on a healthy etcd all that a replacement does before it stops a pod.

The drill changes nothing that needs a rollback, so it is one step, and takes neither the record nor a node's lock.
"""

from typing import Any

from temporalio import workflow
from temporalio.exceptions import ActivityError, ApplicationError, is_cancelled_exception

from workflows.drill_report import DrillReport
from workflows.engine.activities import start
from workflows.engine.answers import accept
from workflows.engine.errors import failure_of
from workflows.engine.format import state_format

with workflow.unsafe.imports_passed_through():
    from activities.drill import DrillActivities
    from replace_etcd.models import drill
    from replace_etcd.models.drill import Drilled, DrillOutcome, DrillRequest, DrillResult
    from replace_etcd.models.in_words import counted, enumerated
    from replace_etcd.models.plan import Check
    from replace_etcd.runs.web_ui import checks_table
    from replace_etcd.temporal.text_limits import show_page


@workflow.defn(name=drill.WORKFLOW_TYPE)
class DrillEtcd:
    """Shows whether a replacement of each member of a healthy etcd would work."""

    @workflow.run
    async def run(self, submitted: Any = None) -> DrillResult:
        """Run the workflow; `submitted` is the JSON of a `DrillRequest`. The workflow fails unless the drill passes."""
        state_format()
        request = accept(DrillRequest, submitted)
        report = DrillReport(request)
        try:
            result = _result_of(request, await _drill(request))
        except ActivityError:  # only a cancellation
            await report.end(_result_of(request, Drilled(interruption="somebody has cancelled it")))
            raise
        await report.end(result)
        untried = [Check.warn(drill.NOT_TRIED, each) for each in result.not_tried]
        show_page(f"**{result.outcome.value}**\n\n{checks_table([*result.obstacles, *untried])}")
        if result.outcome is not DrillOutcome.PASSED:
            raise ApplicationError(result.reason, result, type=drill.ERROR_TYPE, non_retryable=True)
        return result


async def _drill(request: DrillRequest) -> Drilled:
    summary = f"drill {request.replica or 'every member'} of {request.user_cluster}"
    try:
        return await start(DrillActivities.drill, request, summary)
    except ActivityError as error:
        if is_cancelled_exception(error):
            raise
        evidence = failure_of(error).prefixed("the drill has not finished").statements
        return Drilled(obstacles=[Check.refuse("drill", evidence, "remove the cause, and repeat the drill")])


def _result_of(request: DrillRequest, drilled: Drilled) -> DrillResult:
    if drilled.interruption:
        outcome = DrillOutcome.INTERRUPTED
        reason = f"the drill has given way: {drilled.interruption}"
    elif drilled.obstacles:
        outcome = DrillOutcome.FAILED
        names = enumerated([*dict.fromkeys(check.name for check in drilled.obstacles)])
        reason = f"the drill has found {counted(len(drilled.obstacles), 'obstacle')}: {names}"
    else:
        outcome = DrillOutcome.PASSED
        replicas = enumerated([member.replica for member in drilled.members])
        reason = f"the drill has passed for {replicas}"
    return DrillResult(
        outcome=outcome,
        user_cluster=request.user_cluster,
        stateful_set=drilled.stateful_set,
        reason=reason,
        obstacles=drilled.obstacles,
        not_tried=drilled.not_tried,
        members=drilled.members,
        started_at=workflow.info().start_time,
        finished_at=workflow.now(),
    )

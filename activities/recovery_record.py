"""Creates, closes and deletes the record of a recovery: its lock, its fence, and the state for a later run."""

from replace_etcd.cluster import CONFIG_MAP
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery_steps import ReasonInput, RecoveryInput
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import StepResult
from replace_etcd.record.claim import claim_record, close_record
from replace_etcd.record.events import send_event
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery import for_recovery
from replace_etcd.step import FIRST, step
from replace_etcd.toolbox import Toolbox


class RecoveryRecordActivities:
    """Steps that act on the record of a recovery."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = for_recovery(tools)

    @step("claim the record of the recovery", attempt=60, total=400, undo=("delete_recovery_record",))
    async def claim_recovery_record(self, input: RecoveryInput) -> StepResult:
        """Create the record, or take it over from an unfinished run. Idempotent: the record names its run."""
        return StepResult(note=await claim_record(self._tools, input))

    @step("write the reason into the record", attempt=90, priority=FIRST)
    async def note_recovery_reason(self, input: ReasonInput) -> StepResult:
        """Write why the run holds; with an outcome, release the record for the next run. A retry writes the same."""
        if input.outcome:
            await close_record(self._tools, input, input.outcome, input.reason)
        else:
            async with fenced(self._tools, input) as attempt:
                await attempt.write_down(reason=input.reason)
        return StepResult(note=input.reason)

    @step("delete the record of the recovery", attempt=90, total=900, gives_back=True, priority=FIRST)
    async def delete_recovery_record(self, input: RecoveryInput) -> StepResult:
        """Delete the record, once no earlier attempt can change anything. A missing record counts as deleted."""
        cluster, name, namespace = self._tools.cluster, self._tools.settings.record, input.target.user_cluster
        if await cluster.get(CONFIG_MAP, name, namespace) is None:
            return StepResult(note="there was no record")
        config_map, record = await Attempt(self._tools, input).wait_for_turn()
        uid, version = config_map["metadata"]["uid"], config_map["metadata"]["resourceVersion"]
        await cluster.delete(CONFIG_MAP, name, namespace, uid=uid, version=version)
        send_event(
            self._tools,
            record,
            Outcome.ROLLED_BACK if input.fence.phase is Phase.ROLLING_BACK else Outcome.RECOVERED,
        )
        return StepResult()

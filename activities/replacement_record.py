"""Creates, closes and deletes the record: the ConfigMap that locks an etcd cluster for one replacement.

The record is claimed before the first change. It is deleted at the end, or closed if the replacement is incomplete.
"""

from replace_etcd.cluster import CONFIG_MAP, Object
from replace_etcd.kubernetes.edits.flag_copy import release_flag_copy
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import ClosingInput, StepInput, StepResult
from replace_etcd.record.claim import claim_record, close_record
from replace_etcd.record.events import send_event
from replace_etcd.record.fence import Attempt
from replace_etcd.record.ownership import (
    must_know_earlier_changes,
)
from replace_etcd.step import FIRST, step
from replace_etcd.toolbox import Toolbox


class RecordActivities:
    """Steps that act on the record."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(
        "claim the record of {target.user_cluster}",
        attempt=60,
        total=400,
        undo=("delete_replacement_record",),
    )
    async def claim_replacement_record(self, input: StepInput) -> StepResult:
        """Create the record, or take it over from an earlier run that this run resumes.

        Idempotent: the record names its run, so a retry recognises its own record. Raises `LockLost`, without any
        change, if another replacement holds the record.
        """
        return StepResult(note=await claim_record(self._tools, input))

    @step("write the reason into the record", attempt=90, priority=FIRST)
    async def close_replacement_record(self, input: ClosingInput) -> StepResult:
        """Write the outcome and its reason into the record, and release the record for a run that resumes it.

        Idempotent: a retry writes the same values, and the fence rejects a stale attempt.
        """
        await close_record(self._tools, input, input.outcome, input.reason)
        return StepResult(note=input.reason)

    @step(
        "delete the record of {target.user_cluster}", attempt=90, total=900, gives_back=True, priority=FIRST
    )
    async def delete_replacement_record(self, input: StepInput) -> StepResult:
        """Delete the record, once no earlier attempt of this run can change anything.

        Idempotent: a missing record counts as deleted, and the deletion is conditional on UID and resourceVersion.

        If the replacement has made a copy of etcd's ConfigMap, the copy is deleted first: no pod starts with it any
        more.
        """
        must_know_earlier_changes(input)
        attempt = Attempt(self._tools, input)
        if input.target.user_cluster not in self._tools.records and await self._get(input) is None:
            await release_flag_copy(self._tools, input.target)
            return StepResult(note="there was no record")
        config_map, record = await attempt.wait_for_turn()
        await release_flag_copy(self._tools, input.target)
        metadata = config_map["metadata"]
        await self._tools.cluster.delete(
            CONFIG_MAP,
            metadata["name"],
            metadata["namespace"],
            uid=metadata["uid"],
            version=metadata["resourceVersion"],
        )
        undone = input.fence.phase is Phase.ROLLING_BACK
        send_event(self._tools, record, Outcome.ROLLED_BACK if undone else Outcome.REPLACED)
        return StepResult()

    async def _get(self, input: StepInput) -> Object | None:
        return await self._tools.cluster.get(
            CONFIG_MAP, self._tools.settings.record, input.target.user_cluster
        )

"""Creates, closes and deletes the record: the ConfigMap that locks an etcd cluster for one replacement.

The record is claimed before the first change. It is deleted at the end, or closed if the replacement is incomplete.
"""

from datetime import UTC, datetime

from replace_etcd.cluster import CONFIG_MAP, Object
from replace_etcd.errors import Conflict, LockLost
from replace_etcd.kubernetes.edits.flag_copy import release_flag_copy
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import Record
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import ClosingInput, StepInput, StepResult
from replace_etcd.record.config_map import new_record, record_data
from replace_etcd.record.events import send_event
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.ownership import (
    must_know_earlier_changes,
    must_not_be_taken_by_hand,
    wait_for_lease_end,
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
        manifest = new_record(self._tools, input)
        try:
            created = await self._tools.cluster.create(CONFIG_MAP, manifest, input.target.user_cluster)
        except Conflict:
            return await self._find_or_take_over(input, manifest)
        record = Record.from_data(created["data"])
        self._tools.records[input.target.user_cluster] = created, record
        send_event(self._tools, record)
        return StepResult(note=f"ConfigMap {input.target.user_cluster}/{self._tools.settings.record} created")

    @step("write the reason into the record", attempt=90, priority=FIRST)
    async def close_replacement_record(self, input: ClosingInput) -> StepResult:
        """Write the outcome and its reason into the record, and release the record for a run that resumes it.

        Idempotent: a retry writes the same values, and the fence rejects a stale attempt.
        """
        async with fenced(self._tools, input) as attempt:
            await attempt.check_before_change()
            config_map, record = await self._read(input)
            ended = {"outcome": input.outcome, "reason": input.reason, "until": datetime.now(UTC)}
            closed = record.model_copy(update=ended)
            await self._tools.cluster.replace(
                CONFIG_MAP, config_map | {"data": record_data(self._tools, closed)}
            )
            send_event(self._tools, closed, input.outcome)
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

    async def _find_or_take_over(self, input: StepInput, manifest: Object) -> StepResult:
        wanted = Record.from_data(manifest["data"])
        config_map, record = await self._read(input)
        must_not_be_taken_by_hand(record)
        if record.belongs_to(*wanted.chain):
            return StepResult(note="the record belongs to this replacement already")
        if record.first_run_id not in input.fence.previous_run_ids:
            raise LockLost(
                f"another replacement is under way: {record.workflow_id} is in phase {record.phase.value} since "
                f"{record.updated_at:%Y-%m-%d %H:%M:%S} UTC (ConfigMap {self._tools.settings.record})"
            )
        await wait_for_lease_end(record)
        kept = record.model_dump(include={"furthest", "backup", "new_member_id"})
        inherited = Record.model_validate(wanted.model_dump() | kept)
        data = record_data(self._tools, inherited)
        await self._tools.cluster.replace(CONFIG_MAP, config_map | {"data": data})
        return StepResult(note=f"taken over from {record.workflow_id}, run {record.first_run_id}")

    async def _read(self, input: StepInput) -> tuple[Object, Record]:
        config_map = await self._get(input)
        if config_map is None:
            raise LockLost(f"somebody deleted the record (ConfigMap {self._tools.settings.record})")
        return config_map, Record.from_data(config_map["data"])

    async def _get(self, input: StepInput) -> Object | None:
        return await self._tools.cluster.get(
            CONFIG_MAP, self._tools.settings.record, input.target.user_cluster
        )

"""Claims the record for a run, and closes the record of a run that ends unfinished."""

from datetime import UTC, datetime

from replace_etcd.cluster import CONFIG_MAP, Object
from replace_etcd.errors import Conflict, LockLost
from replace_etcd.models.record import Record
from replace_etcd.models.recovery_steps import FencedInput
from replace_etcd.models.result import Outcome
from replace_etcd.record.config_map import new_record, record_data
from replace_etcd.record.events import send_event
from replace_etcd.record.fence import fenced
from replace_etcd.record.ownership import must_not_be_taken_by_hand, wait_for_lease_end
from replace_etcd.toolbox import Toolbox


async def claim_record(tools: Toolbox, input: FencedInput) -> str:
    """Create the record, or take it over from a run that this run resumes; return which was done."""
    manifest, namespace = new_record(tools, input), input.target.user_cluster
    try:
        created = await tools.cluster.create(CONFIG_MAP, manifest, namespace)
    except Conflict:
        return await _find_or_take_over(tools, input, Record.from_data(manifest["data"]))
    record = Record.from_data(created["data"])
    tools.records[namespace] = created, record
    send_event(tools, record)
    return f"ConfigMap {namespace}/{tools.settings.record} created"


async def close_record(tools: Toolbox, input: FencedInput, outcome: Outcome, reason: str) -> None:
    """Write the outcome and its reason into the record, and release the record for a run that resumes it."""
    async with fenced(tools, input) as attempt:
        await attempt.check_before_change()
        config_map, record = await _read(tools, input)
        closed = record.model_copy(update={"outcome": outcome, "reason": reason, "until": datetime.now(UTC)})
        await tools.cluster.replace(CONFIG_MAP, config_map | {"data": record_data(tools, closed)})
        send_event(tools, closed, outcome)


async def _find_or_take_over(tools: Toolbox, input: FencedInput, wanted: Record) -> str:
    config_map, record = await _read(tools, input)
    must_not_be_taken_by_hand(record)
    procedure = "recovery" if wanted.recovery else "replacement"
    if record.belongs_to(*wanted.chain):
        return f"the record belongs to this {procedure} already"
    if record.first_run_id not in input.fence.previous_run_ids:
        raise LockLost(
            f"another {procedure} is under way: {record.workflow_id} is in phase {record.phase.value} since "
            f"{record.updated_at:%Y-%m-%d %H:%M:%S} UTC (ConfigMap {tools.settings.record})"
        )
    await wait_for_lease_end(record)
    # The undo of an unfinished restore has its own switch before it.
    is_undo = record.recovery and wanted.recovery and record.recovery.action is not wanted.recovery.action
    kept = {} if is_undo else record.model_dump(include={"furthest", "backup", "new_member_id"})
    inherited = Record.model_validate(wanted.model_dump() | kept)
    await tools.cluster.replace(CONFIG_MAP, config_map | {"data": record_data(tools, inherited)})
    return f"taken over from {record.workflow_id}, run {record.first_run_id}"


async def _read(tools: Toolbox, input: FencedInput) -> tuple[Object, Record]:
    config_map = await tools.cluster.get(CONFIG_MAP, tools.settings.record, input.target.user_cluster)
    if config_map is None:
        raise LockLost(f"somebody deleted the record (ConfigMap {tools.settings.record})")
    return config_map, Record.from_data(config_map["data"])

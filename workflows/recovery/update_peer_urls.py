"""Gives new peer URLs to members that have a quorum; nothing is restored, and no pod is stopped.

After a change of the namespace, the names, the port or the scheme, the member list has other peer URLs than the pods
advertise. One step runs `etcdctl member update` for each such member.

There is no point of no return. A rollback leaves the new URLs, because the members run there.
"""

from temporalio import workflow

from workflows.recovery.compensations import delete_recovery_record
from workflows.recovery.run import Run, Success

with workflow.unsafe.imports_passed_through():
    from activities.engine.record import RecoveryRecordActivities as Record
    from activities.recovery.peer_urls import RecoveryPeerUrlActivities as PeerUrls
    from replace_etcd.models.phase import Phase


async def carry_out(run: Run) -> Success:
    """Update the members."""
    run.steps.enter(Phase.PREPARING)
    updated = await run.step(PeerUrls.update_peer_urls)
    run.report.members = updated.members
    await run.step(Record.delete_recovery_record)
    return Success(
        f"the members have new peer URLs ({updated.note}); nothing was restored, and no write was lost"
    )


COMPENSATIONS = (delete_recovery_record,)

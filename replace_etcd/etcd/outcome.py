"""Observes etcd at the end of a run, so that the outcome reports what clients see, not what the steps have done."""

from collections.abc import Callable, Sequence

from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import Action, RecoveryTarget, Target
from replace_etcd.models.result import EtcdNow
from replace_etcd.runs.step import report_progress
from replace_etcd.runtime.polling import polls

ELECTION_SECONDS = 10.0
START_SECONDS = 120.0
PAUSE_SECONDS = 1.0


def missing_after_rollback(served: Sequence[str], etcd: EtcdNow) -> list[str]:
    """Return the pods that served before the run, and that are known not to serve now."""
    return [pod for pod in served if pod in etcd.failed and pod not in etcd.unasked]


def missing_after_recovery(target: RecoveryTarget, etcd: EtcdNow) -> list[str]:
    """Return the pods that the recovery should have left serving, and that do not serve.

    If the plan has promised a quorum and etcd lacks it, every pod counts. An undo promises no quorum, and neither does
    a repair that leaves too many members down. Otherwise only the pods count that served after a repair's restart.
    """
    uncured = target.repair.down if target.repair else []
    is_promised = target.action is Action.RESTORE and target.voters - len(uncured) >= quorum(target.voters)
    lacks_quorum = etcd.healthy + len(etcd.unasked) < quorum(etcd.voters)
    restarted = [pod for pod in target.member_pods if target.repair and pod in target.repair.served]
    return missing_after_rollback(target.member_pods if is_promised and lacks_quorum else restarted, etcd)


def members_that_left(were_listed: Sequence[str], etcd: EtcdNow) -> list[Failure]:
    """Describe each of these pods for which etcd no longer lists a member."""
    return [
        Failure(cause=f"etcd no longer lists the member of {pod}")
        for pod in etcd.departed
        if pod in were_listed
    ]


async def observe_outcome(
    members: Survivors, target: Target, missing_in: Callable[[EtcdNow], list[str]], seconds: float
) -> EtcdNow:
    """Poll etcd's health until no member is missing; after `seconds`, return it with the members still missing."""
    async for report in polls(seconds, PAUSE_SECONDS, report_progress):
        etcd = await members.health_now(target)
        missing = missing_in(etcd)
        if not missing:
            break
        report(f"waiting for {', '.join(missing)} to serve")
    return etcd.model_copy(update={"missing": missing})

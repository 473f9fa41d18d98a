"""Observes etcd at the end of a run, because an outcome says what clients see, and not what the steps have done."""

import asyncio
import time
from collections.abc import Callable, Sequence

from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.models.recovery import Action, RecoveryTarget, Target
from replace_etcd.models.result import EtcdNow
from replace_etcd.steps.step import report_progress

ELECTION_SECONDS = 10.0
START_SECONDS = 120.0
PAUSE_SECONDS = 1.0


def missing_after_rollback(served: Sequence[str], etcd: EtcdNow) -> list[str]:
    """Return the pods that served before the run, and that are known not to serve now."""
    return [pod for pod in served if pod in etcd.failed and pod not in etcd.unasked]


def missing_after_recovery(target: RecoveryTarget, etcd: EtcdNow) -> list[str]:
    """Return the pods that do not serve, if etcd lacks a quorum that the plan has promised.

    An undo returns to data without a quorum, and a repair cures only the members that its plan names. Beside a
    quorum, a repair still owes each member that has served after its restart.
    """
    uncured = target.repair.down if target.repair else []
    is_promised = target.action is Action.RESTORE and target.voters - len(uncured) >= quorum(target.voters)
    lacks_quorum = etcd.healthy + len(etcd.unasked) < quorum(etcd.voters)
    restarted = [pod for pod in target.member_pods if target.repair and pod in target.repair.served]
    return missing_after_rollback(target.member_pods if is_promised and lacks_quorum else restarted, etcd)


async def observe_outcome(
    members: Survivors, target: Target, missing_in: Callable[[EtcdNow], list[str]], seconds: float
) -> EtcdNow:
    """Return etcd's health as soon as no member is missing; after `seconds`, with the members that are."""
    deadline = time.monotonic() + seconds
    while True:
        etcd = await members.health_now(target)
        missing = missing_in(etcd)
        if not missing or time.monotonic() > deadline:
            return etcd.model_copy(update={"missing": missing})
        report_progress(f"waiting for {', '.join(missing)} to serve")
        await asyncio.sleep(PAUSE_SECONDS)

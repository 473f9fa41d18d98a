"""Stops a member inside its pod, while the other members serve."""

from replace_etcd.membership.stop_guard import prepare_stop
from replace_etcd.membership.stop_rules import Stop
from replace_etcd.models.errors import NoProgress, NotYet
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.volumes import in_place
from replace_etcd.steps.toolbox import Toolbox

OTHERS_SECONDS = 130.0
"""How long the other voters may take to serve. One of them may have just restarted, with a start script."""


async def stop_in_pod(
    tools: Toolbox, attempt: Attempt, target: RecoveryTarget, member: RecoveryMember
) -> None:
    """Stop etcd once the guard allows that; `NoProgress` if it does not. Idempotent: a stopped etcd stays stopped."""
    if not await in_place.is_stopped(tools, target, member.pod):
        try:
            await prepare_stop(tools, attempt, target, member.pod, Stop.SAME_POD, seconds=OTHERS_SECONDS)
        except NotYet as error:
            raise NoProgress(error.failure) from error
    await in_place.stop(tools, attempt, target, [member])

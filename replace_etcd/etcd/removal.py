"""What became of a removal that was sent: its command may be applied seconds after it has timed out, or never.

Only member lists that every survivor confirms decide, never an exit code or the text of an error.
"""

import asyncio
import time
from enum import StrEnum

from replace_etcd.errors import NotSent, OutcomeUnknown, PreconditionFailed, ReplacementError
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.etcdctl import same_member
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.models.plan import Member, ReplacementTarget
from replace_etcd.step import report_progress

POLL_SECONDS = 0.2
APPLIED_SECONDS = 10.0
LOST_SECONDS = 10.0
ASKED_SECONDS = 60.0


class SentRemoval(StrEnum):
    """What became of a removal that may have been sent."""

    APPLIED = "applied"
    LOST = "lost"
    """It will never be applied."""
    UNKNOWN = "unknown"


def is_listed(members: list[Member], member_id: str) -> bool:
    """Whether a member list has this id."""
    return any(member.id == member_id for member in members)


def must_have_no_successor(members: list[Member], target: ReplacementTarget) -> None:
    """No other id has the name or a peer URL: to remove by name would remove the new member."""
    for member in members:
        if member.id != target.member_id and same_member(member, target.member_name, target.peer_urls):
            raise PreconditionFailed(f"member {member.id} has the name or a peer URL of {target.member_id}")


def must_leave_no_member(members: list[Member], target: ReplacementTarget) -> None:
    """No member has the name or a peer URL, but one that somebody has added and that has never started.

    A voter whose data is gone, and that is still listed, would rejoin without the votes that it gave.
    """
    for member in members:
        if not same_member(member, target.member_name, target.peer_urls):
            continue
        if member.id != target.added_member_id or member.started:
            raise PreconditionFailed(
                f"member {member.id} is still listed with this name or peer URL, so nothing was deleted"
            )


async def wait_until_applied(survivors: Survivors, target: ReplacementTarget) -> list[Member]:
    """The member list without the removed member; `OutcomeUnknown` where that takes too long."""
    try:
        async with asyncio.timeout(APPLIED_SECONDS):
            while True:
                members = await survivors.members(target)
                if not is_listed(members, target.member_id):
                    return members
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise OutcomeUnknown(
            f"the survivors still list member {target.member_id}; its removal may be applied at any moment"
        ) from None


async def is_still_listed(survivors: Survivors, target: ReplacementTarget) -> bool | None:
    """Whether the survivors list the member; None where they cannot say."""
    try:
        return is_listed(await survivors.members(target), target.member_id)
    except NotSent:  # this worker had no turn to ask: the next attempt may have one
        raise
    except ReplacementError as error:
        report_progress(f"the survivors cannot say whether the member is removed: {error}")
        return None


async def is_lost(survivors: Survivors, target: ReplacementTarget) -> bool:
    """Whether the removal will never be applied: for some seconds every survivor lists the member all the same.

    A linearizable read waits until a member has applied everything that is committed: only then does its own list count
    (https://etcd.io/docs/v3.5/learning/api_guarantees/#isolation-level-and-consistency-of-replicas). False where a
    survivor cannot be asked.
    """
    until = time.monotonic() + LOST_SECONDS
    try:
        while True:
            for survivor in target.survivors:
                read = await survivors.run(target, survivor.pod, ["get", "replace-etcd"])
                output_of("etcdctl get", read)
            if not is_listed(await survivors.members(target), target.member_id):
                return False
            if time.monotonic() > until:
                return True
            await asyncio.sleep(POLL_SECONDS)
    except NotSent:
        raise
    except ReplacementError as error:
        report_progress(f"the survivors cannot say whether a removal may still be applied: {error}")
        return False


async def find_out(survivors: Survivors, target: ReplacementTarget) -> SentRemoval:
    """What became of a removal of which there is no record."""
    until = time.monotonic() + ASKED_SECONDS
    while time.monotonic() < until:
        if await is_lost(survivors, target):
            return SentRemoval.LOST
        if await is_still_listed(survivors, target) is False:
            return SentRemoval.APPLIED
        await asyncio.sleep(POLL_SECONDS)
    return SentRemoval.UNKNOWN

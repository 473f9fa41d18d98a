"""Determines the outcome of a `member remove`, which etcd may apply seconds after the command timed out, or never.

The outcome is decided only by a member list on which all survivors agree, never by an exit code or an error message.
etcd does not prevent the removal of a healthy member, so a member is identified by its ID.
"""

import asyncio
import time
from enum import StrEnum

from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.etcdctl import same_member
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.models.errors import (
    NotSent,
    OutcomeUnknown,
    PreconditionFailed,
    ReplacementError,
    VolumeTaken,
)
from replace_etcd.models.plan import Member
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.step import report_progress
from replace_etcd.runtime.polling import polls
from replace_etcd.runtime.time_limit import OutOfTime, time_limit

POLL_SECONDS = 0.2
APPLIED_SECONDS = 10.0
LOST_SECONDS = 10.0
ASKED_SECONDS = 60.0


class SentRemoval(StrEnum):
    """The outcome of a `member remove` that may have been sent."""

    APPLIED = "applied"
    LOST = "lost"
    """The removal was not applied, and never will be."""
    UNKNOWN = "unknown"


def is_listed(members: list[Member], member_id: str) -> bool:
    """Whether a member list has this id."""
    return any(member.id == member_id for member in members)


def must_have_no_successor(members: list[Member], target: ReplacementTarget) -> None:
    """Raise `PreconditionFailed` if a member with another id has the failed member's name or peer URL."""
    for member in members:
        if member.id != target.member_id and same_member(member, target.member_name, target.peer_urls):
            raise PreconditionFailed(f"member {member.id} has the name or a peer URL of {target.member_id}")


def volume_must_have_no_member(members: list[Member], target: ReplacementTarget) -> None:
    """Raise `VolumeTaken` if a listed member has the failed member's name or peer URL, so that the run plans again."""
    try:
        must_leave_no_member(members, target)
    except PreconditionFailed as error:
        raise VolumeTaken(error.failure) from error


def must_leave_no_member(members: list[Member], target: ReplacementTarget) -> None:
    """Raise `PreconditionFailed` if a listed member has the failed member's name or peer URL.

    A listed voter whose data is deleted would rejoin, and would have forgotten its votes. The only exception is a
    member that somebody has added and that has never started.
    """
    for member in members:
        if not same_member(member, target.member_name, target.peer_urls):
            continue
        if member.id != target.added_member_id or member.started:
            raise PreconditionFailed(
                f"member {member.id} is still listed with this name or peer URL, so nothing was deleted"
            )


async def wait_until_applied(survivors: Survivors, target: ReplacementTarget) -> list[Member]:
    """Wait until no survivor lists the removed member, and return the list; `OutcomeUnknown` on a timeout."""
    try:
        async with time_limit(APPLIED_SECONDS):
            while True:
                members = await survivors.members(target)
                if not is_listed(members, target.member_id):
                    return members
                await asyncio.sleep(POLL_SECONDS)
    except OutOfTime as late:
        raise OutcomeUnknown(
            f"the survivors still list member {target.member_id}; its removal may be applied at any moment",
            findings=late.findings,
        ) from None


async def is_still_listed(survivors: Survivors, target: ReplacementTarget) -> bool | None:
    """Whether the survivors still list the failed member; None if they do not answer or disagree."""
    try:
        return is_listed(await survivors.members(target), target.member_id)
    except NotSent:  # the worker could not send the request; the next attempt may
        raise
    except ReplacementError as error:
        report_progress(error.failure.prefixed("the survivors cannot say whether the member is removed"))
        return None


async def is_lost(survivors: Survivors, target: ReplacementTarget) -> bool:
    """Whether the removal will never be applied, because every survivor lists the member for `LOST_SECONDS`.

    Each survivor's list counts only after a linearizable read, which waits until that survivor has applied every
    committed entry (https://etcd.io/docs/v3.5/learning/api_guarantees/#isolation-level-and-consistency-of-replicas).
    False if a survivor cannot be queried.
    """
    seconds = survivors.tools.settings.command_timeout_seconds  # the key does not exist, so no data is read
    try:
        async for _ in polls(LOST_SECONDS, POLL_SECONDS):
            for survivor in target.survivors:
                read = await survivors.run(target, survivor.pod, ["get", "replace-etcd"], seconds=seconds)
                output_of("etcdctl get", read)
            if not is_listed(await survivors.members(target), target.member_id):
                return False
    except NotSent:
        raise
    except ReplacementError as error:
        report_progress(
            error.failure.prefixed("the survivors cannot say whether a removal may still be applied")
        )
        return False
    return True


async def determine_outcome(survivors: Survivors, target: ReplacementTarget) -> SentRemoval:
    """Poll the survivors for the outcome of a removal whose result was not recorded, for at most `ASKED_SECONDS`."""
    until = time.monotonic() + ASKED_SECONDS
    while time.monotonic() < until:
        if await is_lost(survivors, target):
            return SentRemoval.LOST
        if await is_still_listed(survivors, target) is False:
            return SentRemoval.APPLIED
        await asyncio.sleep(POLL_SECONDS)
    return SentRemoval.UNKNOWN

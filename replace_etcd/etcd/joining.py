"""Takes the new member through the stages of joining: added, started, in sync, promoted to voter, serving."""

import asyncio
from collections.abc import Callable
from functools import partial

from replace_etcd.cluster import POD, Object
from replace_etcd.errors import (
    CannotStart,
    NoProgress,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    RecordGone,
)
from replace_etcd.etcd.command_results import answer_of, error_message
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, MEMBER_LIST, MemberStatus, same_member
from replace_etcd.etcd.idle import with_raft_entries
from replace_etcd.etcd.progress import TRANSIENT_ERRORS, Progress, Reached, wait_until
from replace_etcd.etcd.survivors import Survivors, pods_of_survivors
from replace_etcd.kubernetes.edits.cordon import keep_cordoned
from replace_etcd.kubernetes.edits.patches import ChangePermit
from replace_etcd.models.plan import Member
from replace_etcd.models.steps import MemberAdded
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.models.way_out import WayOut
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

POLL_SECONDS = 0.2
WATCH_SECONDS = 5.0
ADD_SECONDS = 60.0
IMAGE_SECONDS = 90.0


def successor_of(members: list[Member], target: ReplacementTarget) -> Member | None:
    """Return the new member: the member that has the name or a peer URL of the removed member, or None."""
    for member in members:
        if same_member(member, target.member_name, target.peer_urls):
            if member.id == target.member_id:
                raise PreconditionFailed(f"member {target.member_id} is still listed")
            return member
    return None


async def add_until_listed(
    tools: Toolbox, survivors: Survivors, permit: ChangePermit, target: ReplacementTarget
) -> MemberAdded:
    """Retry `member add` until every survivor lists the new member; `OutcomeUnknown` after `ADD_SECONDS`.

    Idempotent: the member list is read before each command, and a member that is listed already is returned.

    A member rejects the command unless it has been connected to all other members for 5 s, which is not so right after
    a removal. Each member decides that from its own connections, so the survivors are tried in turn.
    """
    learner = ["--learner"] if target.join_as_learner else []
    command = ["member", "add", target.member_name, f"--peer-urls={','.join(target.peer_urls)}", *learner]
    refusals = 0
    last_error = "the survivors do not list it"
    try:
        async with asyncio.timeout(ADD_SECONDS):
            while True:
                members = await survivors.members(target)
                if added := successor_of(members, target):
                    kind = "learner" if added.learner else "voter"
                    return MemberAdded(member_id=added.id, members=members, note=f"{added.id}, {kind}")
                await keep_cordoned(tools, permit, target)
                await permit.check_before_change()
                answer = await survivors.run_in_any(target, command, turn=refusals)
                if answer.exit_code != 0:
                    refusals = refusals + 1
                    last_error = error_message(answer.stderr)
                    report_progress(f"etcd does not accept the new member yet: {last_error}")
                    await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise OutcomeUnknown(
            f"etcd has not added {target.member_name} within {ADD_SECONDS:.0f} s",
            said=last_error,
            remedies=[WayOut.of("check that all other members run and reach each other")],
        ) from None


async def wait_for_image(
    tools: Toolbox, survivors: Survivors, target: ReplacementTarget, explained: Callable[[Reached], Reached]
) -> MemberAdded:
    """Wait until the etcd image's start script has added the new member and started it; `NotYet` on a timeout.

    The member id is not final before the start: the member has no data yet, and a restarted container removes it and
    adds another member. `explained` wraps each poll, to add the reason why the pod does not start.
    """
    found = MemberAdded(member_id="", members=[])

    async def has_started(progress: Progress) -> bool:
        nonlocal found
        members = await survivors.members(target)
        added = successor_of(members, target)
        progress.report(f"the image of {target.replica} has {'added it' if added else 'not added it yet'}")
        if added is None or not added.started:
            return False
        found = MemberAdded(member_id=added.id, members=members, note=f"{added.id}, added by the image")
        return True

    reached = explained(with_raft_entries(has_started, partial(survivors.alarms, target)))
    seconds = IMAGE_SECONDS + survivors.seconds_to_read(target)  # the start includes the snapshot
    try:
        await wait_until(reached, f"{target.replica} to join by itself", tools=tools, seconds=seconds)
    except CannotStart:
        raise
    except NoProgress as error:
        raise NotYet(error.failure) from error
    return found


async def watch_new_pod(
    tools: Toolbox, target: ReplacementTarget, holds: Callable[[Object], bool], *, seconds: float
) -> Object | None:
    """Watch the new member's pod briefly until `holds(pod)`. A watch is cheaper than polling etcd through execs.

    Returns None if the condition is not met in time, or if the pod is gone. The caller's polls then find the cause.
    """
    report_progress(f"waiting for pod {target.replica}")
    try:
        return await tools.cluster.wait_for(
            POD,
            target.replica,
            target.user_cluster,
            lambda pod: pod is None or holds(pod),
            seconds=min(seconds, WATCH_SECONDS),
            exists=True,
        )
    except TRANSIENT_ERRORS as error:
        report_progress(error.failure.prefixed(f"waiting for pod {target.replica}"))
        return None


def find_member(members: list[Member], member_id: str) -> Member:
    """Return the new member from the list; `PreconditionFailed` if somebody has removed it."""
    for member in members:
        if member.id == member_id:
            return member
    raise PreconditionFailed(f"the new member {member_id} is not listed any more")


async def promote_when_it_answers(
    survivors: Survivors, permit: ChangePermit, target: ReplacementTarget, member_id: str
) -> bool:
    """Wait briefly for the learner's first answer, and then promote it. Return whether it was promoted.

    etcd accepts connections as soon as it runs, but answers only once it has caught up, so one request replaces
    polling.
    """
    report_progress(f"waiting until learner {member_id} answers")
    try:
        status = await survivors.status(target, target.replica, seconds=WATCH_SECONDS)
        is_the_learner = status.member_id == member_id and status.learner
        return is_the_learner and not await _send_promotion(
            survivors, permit, target, member_id, status.leader_id
        )
    except RecordGone:
        raise
    except TRANSIENT_ERRORS as error:  # the caller's polls will find the cause
        report_progress(error.failure.prefixed(f"waiting for learner {member_id}"))
        return False


async def promote(
    survivors: Survivors, permit: ChangePermit, target: ReplacementTarget, member_id: str, progress: Progress
) -> bool:
    """Promote the learner if etcd considers it in sync. Return whether the member is a voter now.

    One survivor's member list is enough here, since a repeated promotion is harmless. Each call asks anew who leads.
    """
    member = find_member(await survivors.members_by_any(target), member_id)
    if not member.learner:
        return True
    progress.see("started" if member.started else "listed")
    if not member.started:
        progress.report(f"learner {member_id} is added; it has not started yet")
        return False
    survivor = await survivors.status_by_any(target)
    refusal = await _send_promotion(survivors, permit, target, member_id, survivor.leader_id)
    if not refusal:
        return True
    progress.last_refusal = f"etcd refuses the promotion: {refusal}"
    learner = await answer_of(partial(survivors.status, target, target.replica))
    distance = f"learner {target.member_name} does not answer yet: it starts, or receives the snapshot"
    if learner.value is not None:
        distance = describe_lag(learner.value, survivor)
        progress.see_lag(_lag(learner.value, survivor))
    progress.report(distance)
    return False


async def _send_promotion(
    survivors: Survivors, permit: ChangePermit, target: ReplacementTarget, member_id: str, leader_id: str
) -> str:
    """Send the promotion to the leader. Return etcd's error message, or an empty string on success.

    A follower would forward the promotion without the client certificate's identity, and a leader with authentication
    would reject it.
    """
    turn = next((number for number, each in enumerate(target.survivors) if each.member_id == leader_id), 0)
    await permit.check_before_change()
    answer = await survivors.run_in_any(target, ["member", "promote", member_id], turn=turn)
    return "" if answer.exit_code == 0 else error_message(answer.stderr) or f"exit code {answer.exit_code}"


async def serving_members(
    survivors: Survivors, target: ReplacementTarget, member_id: str, progress: Progress
) -> list[Member]:
    """Return the agreed member list once the new member is a started, healthy voter; until then an empty list."""
    etcd = await survivors.prefetch_through(target, target.replica, MEMBER_LIST, own=ENDPOINT_STATUS)
    asked = (
        pods_of_survivors(target)
        if target.procedure.blocks_evictions
        else await survivors.without_evicted(target)
    )
    members = await etcd.agreed_members(target, asked)
    member = find_member(members, member_id)
    # This counts as progress even if the status query fails.
    progress.see("started" if member.started else "listed")
    status = await etcd.status(target, target.replica)
    trouble = f"; {status.why_not_healthy}" if status.why_not_healthy else ""
    progress.report(
        f"member {status.member_id} at raft index {status.raft_applied_index} of {status.raft_index}{trouble}"
    )
    if status.member_id != member_id or not status.is_healthy_voter:
        progress.see_lag(_lag(status, await survivors.status_by_any(target)))
        return []
    return members if member.started and not member.learner else []


def _lag(member: MemberStatus, survivor: MemberStatus) -> int:
    return max(0, survivor.raft_index - member.raft_applied_index)


def describe_lag(learner: MemberStatus, survivor: MemberStatus) -> str:
    """Describe how many raft entries the learner is behind."""
    behind = _lag(learner, survivor)
    return f"learner at raft index {learner.raft_applied_index} of {survivor.raft_index}, {behind} behind"

"""The new member on its way to being a voter: listed, started, in sync, promoted, serving."""

import asyncio
from collections.abc import Awaitable, Callable

from replace_etcd.cluster import POD, Object
from replace_etcd.errors import NoProgress, NotYet, OutcomeUnknown, PreconditionFailed, RecordGone
from replace_etcd.etcd.answers import words_of
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, MEMBER_LIST, MemberStatus, same_member
from replace_etcd.etcd.progress import PASSING, Progress, wait_until
from replace_etcd.etcd.survivors import Survivors, pods_of_survivors
from replace_etcd.gather import gather
from replace_etcd.kubernetes.cordon import keep_cordoned
from replace_etcd.kubernetes.missing_pod import way_to_create, why_missing
from replace_etcd.kubernetes.patches import ChangePermit
from replace_etcd.kubernetes.pod_template import container_index
from replace_etcd.kubernetes.probes import described, fatal_probe
from replace_etcd.models.orders import MemberAdded
from replace_etcd.models.plan import Member, Pins
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

POLL_SECONDS = 0.2
WATCH_SECONDS = 5.0
ADD_SECONDS = 60.0
IMAGE_SECONDS = 90.0
ENDED_BY_ITSELF = 1
"""Exit code of etcd after an error. A probe's SIGTERM leads to 0, or to 2 while etcd starts; SIGKILL to 137."""


def successor_of(members: list[Member], pins: Pins) -> Member | None:
    """The member that has the name or a peer URL of the removed one."""
    for member in members:
        if same_member(member, pins.member_name, pins.peer_urls):
            if member.id == pins.member_id:
                raise PreconditionFailed(f"member {pins.member_id} is still listed")
            return member
    return None


async def add_until_listed(
    tools: Toolbox, survivors: Survivors, permit: ChangePermit, pins: Pins
) -> MemberAdded:
    """Add the member until every survivor lists it; `OutcomeUnknown`, with etcd's last answer, if that takes too long.

    A member refuses unless it has been connected to every other one for 5 s, as right after a removal. That is its own
    view, so the survivors are asked in turn.
    """
    learner = ["--learner"] if pins.join_as_learner else []
    command = ["member", "add", pins.member_name, f"--peer-urls={','.join(pins.peer_urls)}", *learner]
    refusals, said = 0, "the survivors do not list it"
    try:
        async with asyncio.timeout(ADD_SECONDS):
            while True:
                members = await survivors.members(pins)
                if added := successor_of(members, pins):
                    kind = "learner" if added.learner else "voter"
                    return MemberAdded(member_id=added.id, members=members, note=f"{added.id}, {kind}")
                await keep_cordoned(tools, permit, pins)
                await permit.check_before_change()
                answer = await survivors.run_in_any(pins, command, turn=refusals)
                if answer.exit_code != 0:
                    refusals, said = refusals + 1, words_of(answer.stderr)
                    report_progress(f"etcd does not accept the new member yet: {said}")
                    await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise OutcomeUnknown(
            f"etcd has not added {pins.member_name} within {ADD_SECONDS:.0f} s: {said};"
            " check that all other members run and reach each other"
        ) from None


async def wait_for_image(tools: Toolbox, survivors: Survivors, pins: Pins) -> MemberAdded:
    """Wait until the image has added the new member, and that has started; `NotYet` where it takes too long.

    Before it has started it has no data, and an image that begins again removes it and adds another one.
    """
    found = MemberAdded(member_id="", members=[])

    async def has_started(_: Progress) -> bool:
        nonlocal found
        members = await survivors.members(pins)
        added = successor_of(members, pins)
        report_progress(f"the image of {pins.replica} has {'added it' if added else 'not added it yet'}")
        if added is None or not added.started:
            return False
        found = MemberAdded(member_id=added.id, members=members, note=f"{added.id}, added by the image")
        return True

    try:
        reached = naming_the_obstacle(has_started, tools, pins)
        await wait_until(reached, f"{pins.replica} to join by itself", tools=tools, seconds=IMAGE_SECONDS)
    except NoProgress as error:
        raise NotYet(str(error)) from error
    return found


async def watch_new_pod(
    tools: Toolbox, pins: Pins, holds: Callable[[Object], bool], *, seconds: float
) -> Object | None:
    """Wait a while for what Kubernetes announces of the new member's pod, since a poll of etcd costs an exec.

    None if it has not come: the polls that follow find out why.
    """
    report_progress(f"waiting for pod {pins.replica}")
    try:
        return await tools.cluster.wait_for(
            POD,
            pins.replica,
            pins.user_cluster,
            lambda pod: pod is None or holds(pod),
            seconds=min(seconds, WATCH_SECONDS),
            exists=True,
        )
    except PASSING as error:
        report_progress(f"waiting for pod {pins.replica}: {error}")
        return None


def find_member(members: list[Member], member_id: str) -> Member:
    """The new member; `PreconditionFailed` where somebody has removed it."""
    for member in members:
        if member.id == member_id:
            return member
    raise PreconditionFailed(f"the new member {member_id} is not listed any more")


async def promote_when_it_answers(
    survivors: Survivors, permit: ChangePermit, pins: Pins, member_id: str
) -> bool:
    """Wait a while for the learner's first answer, and promote it then; whether that has made it a voter.

    etcd accepts a connection as soon as it runs, and answers once it has caught up, so one question replaces polls.
    """
    report_progress(f"waiting until learner {member_id} answers")
    try:
        status = await survivors.status(pins, pins.replica, seconds=WATCH_SECONDS)
        is_the_learner = status.member_id == member_id and status.learner
        return is_the_learner and await _send_promotion(survivors, permit, pins, member_id)
    except RecordGone:
        raise
    except PASSING as error:  # the polls that follow find out why
        report_progress(f"waiting for learner {member_id}: {error}")
        return False


async def promote(
    survivors: Survivors, permit: ChangePermit, pins: Pins, member_id: str, progress: Progress
) -> bool:
    """Promote the learner if etcd finds it in sync; whether it is a voter now.

    One survivor's list is enough, since nothing is lost by asking for a promotion once more.
    """
    member = find_member(await survivors.members_by_any(pins), member_id)
    if not member.learner:
        return True
    progress.see("started" if member.started else "listed")
    if not member.started:
        report_progress(f"learner {member_id} is added; it has not started yet")
        return False
    if await _send_promotion(survivors, permit, pins, member_id):
        return True
    progress.see(await _applied_index(survivors, pins))
    return False


async def _send_promotion(survivors: Survivors, permit: ChangePermit, pins: Pins, member_id: str) -> bool:
    await permit.check_before_change()
    return (await survivors.run_in_any(pins, ["member", "promote", member_id])).exit_code == 0


async def serving_members(
    survivors: Survivors, pins: Pins, member_id: str, progress: Progress
) -> list[Member]:
    """The member list on which all agree, once the new member is a started voter that answers by itself; else empty."""
    etcd = await survivors.having_asked_through(pins, pins.replica, MEMBER_LIST, own=ENDPOINT_STATUS)
    members = await etcd.agreed_members(pins, pods_of_survivors(pins))
    member = find_member(members, member_id)
    progress.see("started" if member.started else "listed")  # also where it does not answer yet
    status = await etcd.status(pins, pins.replica)
    report_progress(
        f"member {status.member_id} at raft index {status.raft_applied_index} of {status.raft_index}"
    )
    if status.member_id != member_id or not status.is_healthy_voter:
        progress.see(status.raft_applied_index)  # no sign of progress once it serves: every write moves it
        return []
    return members if member.started and not member.learner else []


async def _applied_index(survivors: Survivors, pins: Pins) -> int | None:
    """How far the learner is, which is told beside how far a survivor is; None while it is silent."""
    try:
        learner, survivor = await gather(
            survivors.status(pins, pins.replica), survivors.status(pins, pins.survivors[0].pod)
        )
    except PASSING:
        report_progress(
            f"learner {pins.member_name} does not answer yet: it starts, or receives the snapshot"
        )
        return None
    report_progress(how_far(learner, survivor))
    return learner.raft_applied_index


def how_far(learner: MemberStatus, survivor: MemberStatus) -> str:
    """How many raft entries the learner lacks, in words."""
    behind = max(0, survivor.raft_index - learner.raft_applied_index)
    return f"learner at raft index {learner.raft_applied_index} of {survivor.raft_index}, {behind} behind"


def naming_the_obstacle(
    reached: Callable[[Progress], Awaitable[bool]], tools: Toolbox, pins: Pins
) -> Callable[[Progress], Awaitable[bool]]:
    """Wrap what is waited for: if its pod cannot be created, or a probe restarts it, that is the reason to tell."""

    async def watched(progress: Progress) -> bool:
        error = None
        try:
            if await reached(progress):
                return True
        except RecordGone:
            raise
        except PASSING as passing:
            error = passing
        pod = await tools.cluster.get(POD, pins.replica, pins.user_cluster)
        if pod is None:
            why = await why_missing(tools.cluster, pins.user_cluster, pins.replica)
            raise NotYet(f"{why}; {way_to_create(pins.user_cluster, pins.replica)}") from error
        if why := restarts_by_probe(pod, pins):
            raise NotYet(why) from error
        if error is not None:
            raise error
        return False

    return watched


def restarts_by_probe(pod: Object | None, pins: Pins) -> str:
    """Say how often a probe has restarted the new member, and how to stop it; empty if none has."""
    statuses = ((pod or {}).get("status") or {}).get("containerStatuses") or []
    status: Object = next((each for each in statuses if each["name"] == pins.container), {})
    ended = (status.get("lastState") or {}).get("terminated")
    if pod is None or not ended or ended["exitCode"] == ENDED_BY_ITSELF:
        return ""
    container = pod["spec"]["containers"][container_index(pod["spec"], pins.container)]
    probe = fatal_probe(container)
    if probe is None:
        return ""
    times = f"{status['restartCount']} time{'s' if status['restartCount'] > 1 else ''}"
    owner = next(each["name"] for each in pod["metadata"]["ownerReferences"])
    patch = f'{{"spec":{{"template":{{"spec":{{"containers":[{{"name":"{pins.container}","{probe}":null}}]}}}}}}}}'
    return (
        f"{pins.replica} was restarted {times}: its {described(container, probe)}; take the probe out, and put it back"
        f" after the replacement: kubectl -n {pins.user_cluster} patch statefulset {owner} -p '{patch}';"
        f" kubectl -n {pins.user_cluster} delete pod {pins.replica}"
    )

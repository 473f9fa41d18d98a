"""Preflight: decides whether a member moves to a new volume (`--new-volume`), also if that member is healthy."""

from contextlib import suppress

from replace_etcd.diagnosis.evidence.doubts import has_slow_disk
from replace_etcd.kubernetes.objects import NotFound
from replace_etcd.kubernetes.shapes.data_directory import locate_data
from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.facts import Manifest, Members, Resumption, Unfinished
from replace_etcd.preflight.storage.new_volume import claim_being_left

NAME = "move of a member that serves"
FEWEST_VOTERS = 3


def serving_member_to_move(members: Members, unfinished: Unfinished, request: ReplacementRequest) -> str:
    """Return the pod of a healthy voter that is to move: the named pod, or the only pod with a slow disk; else ""."""
    if not request.new_volume or request.only_if_failed:
        return ""
    slow = [each.name for each in members.observed.members if has_slow_disk(each)]
    is_evident = len(slow) == 1 and not members.diagnosis.failed
    pod = request.failed_replica or (slow[0] if is_evident else "")
    status = members.statuses.get(pod)
    if status is None or members.cause_of(pod) is not None:
        return ""
    record = unfinished.record
    if record is None or not unfinished.is_past_the_removal or status.member_id == record.member_id:
        return pod
    # A start script may have added a new member on the old volume, which then has to move, too.
    earlier = unfinished.target_for(pod)
    is_on_old_volume = (
        earlier is not None and earlier.volume_to_leave and _has_planned_claim(members, earlier)
    )
    return pod if is_on_old_volume else ""


def check_serving_member(manifest: Manifest, members: Members, pod: str) -> Check:
    """Refuse unless etcd can spare this voter, and warn that it tolerates one failure less meanwhile."""
    voters = len(members.listed)
    diagnosis = members.diagnosis
    if not has_claim(manifest, pod):
        evidence = f"the data of {pod} is on no claim, so the member cannot get a new volume"
        return Check.refuse(NAME, evidence, "leave the member where it is")
    if problems := [
        *map(str, diagnosis.failed),
        *(f"{d.pod} {d.finding}" for d in diagnosis.doubts if d.pod != pod),
    ]:
        remedy = Remedy.of("repair or replace the other members first")
        return Check.refuse(
            NAME, [f"{pod} moves only while all other members are healthy", *problems], remedy
        )
    if voters < FEWEST_VOTERS:
        evidence = f"without {pod}, this etcd would have {'no member' if voters == 1 else 'only one member'}"
        return Check.refuse(NAME, evidence, f"grow etcd to {FEWEST_VOTERS} members first")
    tolerated = (voters - 1) // 2
    meanwhile = (voters - 2) // 2
    evidence = f"{pod} serves, and is removed first; until it is back, etcd tolerates one failure less"
    if meanwhile == tolerated:  # an even number of voters
        return Check.warn(
            NAME, f"{pod} serves, and is removed first; until it is back, etcd has one voter less"
        )
    return Check.warn(NAME, f"{evidence}: {meanwhile} instead of {tolerated}")


def only_slow_disk_is_locked(observed: Observation) -> bool:
    """Whether one member's database is locked because its disk is slow, which looks like a defragmentation."""
    return len(observed.locked) == 1 and all(has_slow_disk(observed.member(pod)) for pod in observed.locked)


def too_slow_to_ask(members: Members, unfinished: Unfinished, request: ReplacementRequest) -> str:
    """Return the pod that is to move, if its slow member may be why the majority's queries have failed; else ""."""
    observed = members.observed
    if request.new_volume and only_slow_disk_is_locked(observed):
        return next(iter(observed.locked))
    has_failed = observed.majority.why_no_members or observed.majority.why_no_hashes
    return serving_member_to_move(members, unfinished, request) if has_failed else ""


def has_claim(manifest: Manifest, pod: str) -> bool:
    """Whether the pod's data is on a claim."""
    with suppress(NotFound):  # `find_volume` refuses
        return isinstance(locate_data(manifest.as_started(pod), manifest.container).volume, ClaimedVolume)
    return False


def may_leave_ready_node(
    manifest: Manifest, members: Members, replica: str, resumption: Resumption, request: ReplacementRequest
) -> bool:
    """Whether the replica may get a new volume although its node works. A replacement grants that only once."""
    if resumption.joins_only or is_on_next_volume(members, replica, resumption):
        return False
    return (request.new_volume or bool(claim_being_left(resumption))) and has_claim(manifest, replica)


def is_on_next_volume(members: Members, replica: str, resumption: Resumption) -> bool:
    """Whether the unfinished replacement has already given the replica a new claim."""
    earlier = resumption.unfinished.target_for(replica)
    if earlier is None or not resumption.is_removed:
        return False
    return not _has_planned_claim(members, earlier) if earlier.volume_to_leave else earlier.has_moved


def _has_planned_claim(members: Members, target: ReplacementTarget) -> bool:
    claims = members.observed.member(target.replica).claims
    return any(claim.uid == target.claim_uid for claim in claims)

"""Explains what an unfinished replacement does to the pods, and how to continue a run from any machine. No I/O."""

from replace_etcd.diagnosis.observation.replica import STORAGE
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.kubernetes.held_back_pods import held_back
from replace_etcd.models.commands import OurCommand, ours
from replace_etcd.models.etcd_diagnosis import Cause, Trait
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import Record
from replace_etcd.models.recovery import Action
from replace_etcd.models.remedy import Remedy, Sentence

REMOVED = (Phase.CLEANING, Phase.ADDING)
"""The phases in which the old member is removed for certain, and the new member has not started."""
DNS_CACHES = "the peers may have the member's former address until their DNS cache expires"


def remedy_to_take_over(namespace: str, record: Record) -> Remedy:
    """Return how to finish a run that has a record in the cluster, but is unknown to the person's Temporal."""
    stateful_set = record.recovery.stateful_set if record.recovery else record.replica.rpartition("-")[0]
    driver = f"the command of {record.held_by} still runs" if record.held_by else "another Temporal has it"
    is_undo = record.action is Action.UNDO
    again = ours(record.kind.command, user_cluster=namespace, stateful_set=stateful_set, undo=is_undo)
    return Remedy.of(
        f"take the run's record over, unless {driver}",
        _take_over(namespace),
        why="this Temporal does not have the run",
    ).then("start again", again)


def if_temporal_is_lost(namespace: str, record: Record | None) -> Sentence:
    """Return the hint to take over an open run of a shared worker, in case Temporal has lost that run; else empty."""
    if record is None or record.outcome or record.held_by:
        return ""
    return [
        "if Temporal has lost that run, take its record over with ",
        _take_over(namespace),
        ". If no Temporal is left, that command needs --local",
    ]


def _take_over(namespace: str) -> OurCommand:
    return ours("take-over", namespace, reason="WHY")


def remedy_to_continue(namespace: str, replica: str, record: Record | None) -> Remedy:
    """Return how a replacement is finished. `start` itself names `take-over` if another machine has the run."""
    unfinished = f"the replacement of {replica} has not finished"
    if record and record.outcome is None and not record.held_by:
        # Name the run by its ID, because the namespace's newest run may be a refused recovery.
        status = ours("status", record.workflow_id)
        remedy = Remedy.of("see where the run stands", status, why=unfinished)
        return remedy.otherwise(if_temporal_is_lost(namespace, record))
    action = "continue the replacement"
    if record and record.outcome is None:
        action = f"continue the replacement, unless the command of {record.held_by} still runs"
    start = ours("start", user_cluster=namespace, stateful_set=replica.rpartition("-")[0])
    return Remedy.of(action, start, why=unfinished)


def continuation(observed: Observation) -> Remedy | None:
    """Return how the replacement of this etcd is finished; None if neither a record nor a stopped pod shows one."""
    if voters_to_hand_over(observed):
        return remedy_to_hand_over(observed.namespace, observed.name)
    record = observed.unfinished_replacement
    replica = record.replica if record else next(iter(observed.kept_stopped), "")
    return remedy_to_continue(observed.namespace, replica, record) if replica else None


def voters_to_hand_over(observed: Observation) -> list[str]:
    """Return the stopped pods if no replacement has a record, and each of their members votes in its learner Pod."""
    voting = {pod for pod, status in observed.following.items() if not status.learner}
    is_left = (
        observed.has_majority and not observed.unfinished_replacement and set(observed.kept_stopped) < voting
    )
    return [*observed.kept_stopped] if is_left else []


def remedy_to_hand_over(namespace: str, stateful_set: str) -> Remedy:
    """Return the remedy for voters that a run has left in learner Pods."""
    return Remedy.of(
        "move the voters from the learner Pods into the members' own pods",
        ours("recover", user_cluster=namespace, stateful_set=stateful_set),
        why="keep the learner Pods. A recovery moves their voters, and restores nothing",
    )


def held_back_by_replacement(observed: Observation) -> dict[str, str]:
    """Return the members' pods that a continued replacement would create, each with the pod that holds it back."""
    record = observed.unfinished_replacement
    target = record.target if record else None
    if not observed.kept_stopped and not (target and target.procedure.keeps_pod_stopped):
        return {}
    return {
        pod: awaited
        for pod, awaited in held_back(observed.stateful_set, observed.pods).items()
        if not (target and pod in target.replicas) and has_claims(observed, observed.member(pod))
    }


def has_removed(observed: Observation, member: MemberEvidence) -> bool:
    """Whether the record shows that a stopped pod's member is removed, and no successor runs. That needs no quorum."""
    record = observed.unfinished_replacement
    is_stopped = member.is_kept_stopped and not member.learner_pod
    return bool(is_stopped and record and record.replica == member.name and record.furthest in REMOVED)


def has_stopped(observed: Observation, member: MemberEvidence) -> bool:
    """Whether the replacement itself is why a member does not answer."""
    return member.is_kept_stopped or member.name in held_back_by_replacement(observed)


def remedy_for_stale_dns(cause: Cause) -> Remedy | None:
    """Return the remedy for a new member that its peers do not accept. A new pod would get yet another address."""
    if not cause.has(Trait.OF_STALE_DNS):
        return None
    lasting = "the network between the members" if cause is Cause.NETWORK else "the member's certificate"
    remedy = Remedy.of("wait, and do not delete the pod", why=DNS_CACHES)
    return remedy.otherwise(f"if this lasts for minutes, check {lasting}")


def has_claims(observed: Observation, member: MemberEvidence) -> bool:
    """Whether the member's claims exist and are not being deleted; also true if the claims may not be read."""
    if any(fact.what == STORAGE for fact in member.unread):
        return True
    lasting = {claim.name for claim in member.claims if not claim.is_terminating}
    return lasting >= set(observed.stateful_set.claim_names(member.name))

"""Decides whether starting the pods that `OrderedReady` holds back helps, so that nothing is restored. No I/O."""

from collections.abc import Collection, Mapping, Sequence

from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.held_back_pods import held_back
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.recovery import Candidate, HeldBack, Reading, RecoveryTarget
from replace_etcd.recovery.choice import ranking


def pods_to_start(
    target: RecoveryTarget, stateful_set: StatefulSet, pods: Mapping[str, Pod], unsound: Collection[str]
) -> HeldBack | None:
    """Return the held-back pods with sound data, if etcd has a quorum with them and nobody has to choose a history.

    Only a claim takes a new pod back to its data.
    """
    candidates = target.candidates
    question = ranking.question_of(candidates)
    if question and question.kind is ranking.ReasonToAsk.HISTORIES:
        return None
    waiting = held_back(stateful_set, pods)
    with_claim = [pod for pod in waiting if isinstance(target.member(pod).volume, ClaimedVolume)]
    sound = _sound_pods(target, [*unsound, *(pod for pod in waiting if pod not in with_claim)])
    newest_first = sorted((each for each in candidates if each.name in sound), key=_end_of, reverse=True)
    to_start = [each.name for each in newest_first if each.name in waiting]
    if not to_start:
        return None
    serving = [each.name for each in candidates if each.reading is Reading.SERVING]
    others = [name for name in target.member_pods if name in pods and name not in (*sound, *serving)]
    logs_differ = len({*map(_end_of, newest_first)}) > 1
    return HeldBack(
        pods=to_start,
        awaited=waiting[to_start[0]],
        sound=sorted(sound),
        doubtful_voters=[
            name for name in others if logs_differ and pods[name].container(target.container).is_running
        ],
    )


def _end_of(candidate: Candidate) -> tuple[int, int]:
    return candidate.term, candidate.raft_index


def _sound_pods(target: RecoveryTarget, unsound: Collection[str]) -> list[str]:
    """Return the pods whose members can run on their data; none unless they make a quorum, or join one."""
    candidates, size = target.candidates, len(target.members)
    if serving := next((each for each in candidates if each.reading is Reading.SERVING), None):
        return ranking.sound_members(candidates, serving, unsound) if serving.history else []
    if ranking.histories(candidates):
        return ranking.sound_majority(candidates, unsound, size)
    unused = [each.name for each in candidates if each.name not in unsound]
    return unused if _have_no_key(candidates) and len(unused) >= quorum(size) else []


def _have_no_key(candidates: Sequence[Candidate]) -> bool:
    """Whether every volume has the whole log of one cluster that has elected a leader, and never got a key."""
    facts = [each.facts for each in candidates]
    are_whole = all(
        each and each.term > 1 and not (each.log_damage or each.database_damage) for each in facts
    )
    return are_whole and len({each.cluster_id for each in candidates}) == 1

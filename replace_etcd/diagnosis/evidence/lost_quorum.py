"""Says which members could give an etcd its quorum again. No I/O."""

from collections import Counter
from collections.abc import Mapping

from replace_etcd.diagnosis.evidence import unfinished_run as unfinished
from replace_etcd.diagnosis.evidence.pod import Finding, Mark
from replace_etcd.kubernetes.held_back_pods import held_back
from replace_etcd.models.etcd_diagnosis import Cure, Trait
from replace_etcd.observation.value import MemberEvidence, Observation


def may_regain_quorum(observed: Observation, findings: Mapping[str, Finding]) -> bool:
    """Whether the voters of one cluster that answer, and those whose data may be intact, would be a quorum."""
    clusters = Counter(status.cluster_id for status in observed.statuses.values() if not status.learner)
    intact = [each for each in findings.values() if each.cause.cure in (Cure.REPAIR, Cure.WAIT)]
    return max(clusters.values(), default=0) + len(intact) >= observed.quorum


def pods_held_back(observed: Observation) -> dict[str, str]:
    """Return the pods with a claim that the StatefulSet does not create, each with the pod for which it waits."""
    waiting = held_back(observed.stateful_set, observed.pods)
    return {
        pod: awaited
        for pod, awaited in waiting.items()
        if unfinished.has_claims(observed, observed.member(pod))
    }


def may_need_recovery(observed: Observation, findings: Mapping[str, Finding]) -> bool:
    """Whether a recovery could help. It gives members other data or volumes, so some cause has to lie in those."""
    if any(
        finding.cause.has(Trait.OUTLASTS_RESTORE) or Mark.OF_LOAD in finding.marks
        for finding in findings.values()
    ):
        return False
    return bool(observed.kept_stopped) or any(
        _may_lie_in_volume(finding, observed.member(pod)) for pod, finding in findings.items()
    )


def _may_lie_in_volume(finding: Finding, member: MemberEvidence) -> bool:
    if finding.cause.has(Trait.UNSOUND_DATA | Trait.NO_VOTE):
        return True
    may_be_of_place = finding.is_symptom or finding.cause.has(Trait.OF_PLACE)
    return may_be_of_place and Mark.ON_ANY_VOLUME not in finding.marks and not member.never_had_volume

"""Defines `EtcdEntry`: a row of the table of causes that is about the whole etcd, not about one member. No I/O."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from replace_etcd.diagnosis.advice.account import account_of, ending_with
from replace_etcd.diagnosis.advice.combined import NO_CURE
from replace_etcd.diagnosis.evidence.member_state import not_to_stop, states_in, unasked
from replace_etcd.diagnosis.evidence.pod import Finding
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.diagnosis.observation.value import Observation
from replace_etcd.models.etcd_diagnosis import (
    Clues,
    ClusterCause,
    Cure,
    EtcdDiagnosis,
    MemberDiagnosis,
    RootCause,
)
from replace_etcd.models.remedy import Remedy

UNTIL_CURED = "Until this is cured, etcd has no quorum."


class Explains(Enum):
    """What a cause of the whole etcd accounts for."""

    STATE = auto()
    """A state of the cluster, such as an alarm. Any other cause of the whole etcd may lie behind that state."""
    OUTAGE = auto()
    """Why the members do not serve, although no restore is needed."""
    SYMPTOMS = auto()
    """The failure of each member that has no cause of its own. Those members get this cause's remedy."""
    FINDINGS = auto()
    """Why the members have their findings. The explanation is put before the existing diagnosis."""
    WHEREABOUTS = auto()
    """Where more data may be. The evidence is appended to the existing diagnosis."""


@dataclass(frozen=True)
class Explanation:
    """What the sign of a cause has found, and the remedy for this etcd."""

    causes: Sequence[str | Mapping[str, Finding]]
    """The evidence in whole sentences, and the findings that are shown beside it."""
    remedy: Remedy | None
    failed: list[MemberDiagnosis] | None = None
    """Takes the place of the members' own diagnoses."""
    basis: EtcdDiagnosis | None = None
    """For `FINDINGS`: the diagnosis that follows the causes; by default the existing diagnosis."""
    clues: Clues | None = None
    """For an `OUTAGE` whose own cause is not known."""


@dataclass(frozen=True)
class EtcdEntry:
    """One cause of the whole etcd. Its sign gets the incident, and the diagnosis that was made without this cause."""

    name: str
    explains: Explains
    sign: Callable[[ObservedIncident, EtcdDiagnosis], Explanation | None]
    kind: RootCause | ClusterCause | None
    """The released value in JSON."""
    consequence: str = NO_CURE
    """What the cause does to the data and the service."""
    in_replacement: bool = False
    """Whether a cause of `SYMPTOMS` counts during an unfinished replacement, which usually explains them itself."""
    cure: Cure = Cure.REPAIR
    """The cure of `SYMPTOMS`, unless the quorum is lost."""
    beside_unknown: bool = False
    """Whether a cause of an `OUTAGE` or of `SYMPTOMS` counts even if members that were not reached may be a quorum."""

    def diagnosis(self, incident: ObservedIncident, found: EtcdDiagnosis) -> EtcdDiagnosis | None:
        """Return the diagnosis with this cause, if the incident has its evidence."""
        if not self._counts_in(incident.observed) or (explained := self.sign(incident, found)) is None:
            return None
        kind = (
            {"root_cause" if isinstance(self.kind, RootCause) else "cluster_cause": self.kind}
            if self.kind
            else {}
        )
        if self.explains is Explains.WHEREABOUTS:
            return ending_with(found, account_of(*explained.causes, state=[])["summary"])
        if self.explains is Explains.FINDINGS:
            return _introduced(explained.basis or found, explained).model_copy(update=kind)
        if self.explains is Explains.SYMPTOMS:
            return self._of_symptoms(incident, found, explained).model_copy(update=kind)
        members = len(incident.observed.members)
        account = account_of(*explained.causes, state=[self.consequence], members=members)
        failed = found.failed if explained.failed is None else explained.failed
        diagnosis = EtcdDiagnosis(
            cure=Cure.REPAIR, failed=failed, remedy=explained.remedy, clues=explained.clues, **account
        )
        return diagnosis.model_copy(update=kind)

    def _counts_in(self, observed: Observation) -> bool:
        is_replacing = observed.unfinished_replacement or observed.kept_stopped
        if is_replacing and self.explains is Explains.SYMPTOMS and not self.in_replacement:
            return False
        needs_outage = self.explains in (Explains.OUTAGE, Explains.SYMPTOMS) and not self.beside_unknown
        return not (needs_outage and _may_serve_unseen(observed))

    def _of_symptoms(
        self, incident: ObservedIncident, found: EtcdDiagnosis, explained: Explanation
    ) -> EtcdDiagnosis:
        own, remedy = incident.own_causes, explained.remedy
        symptoms = incident.findings.keys() - own.keys()
        is_lost = found.cure is Cure.RESTORE and self.kind is not RootCause.OTHER_LEADER
        state = [UNTIL_CURED if is_lost else self.consequence]
        return EtcdDiagnosis(
            cure=Cure.RESTORE if is_lost else self.cure,
            failed=[
                each.model_copy(update={"remedy": remedy}) if each.pod in symptoms else each
                for each in found.failed
            ],
            remedy=remedy,
            cluster_cause=found.cluster_cause,
            **account_of(*explained.causes, own, state=state, members=len(incident.observed.members)),
        )


def _may_serve_unseen(observed: Observation) -> bool:
    return not observed.has_majority and bool(unasked(not_to_stop(states_in(observed), observed.voters)))


def _introduced(basis: EtcdDiagnosis, explained: Explanation) -> EtcdDiagnosis:
    first = account_of(*explained.causes, state=[])
    update = {
        "summary": f"{first['summary']} {basis.summary}",
        "causes": [*first["causes"], *basis.causes],
        "remedy": explained.remedy,
        "clues": None,
    }
    return basis.model_copy(update=update)

"""Chooses what a person does next about an etcd cluster that is not known to be healthy. Does no I/O."""

from replace_etcd.diagnosis.judge import NO_QUORUM
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, Problem
from replace_etcd.models.record import Record
from replace_etcd.models.survey import Replacement
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.credentials.etcd_access import DEFAULT_REMEDY, way_out
from replace_etcd.survey.many_etcds import ExaminedEtcd

FIX_ACCESS = (
    "the members were not reached in time, or with the quoted error: check the API server and the nodes"
)


def next_step(found: ExaminedEtcd, record: Record | None, *, has_neighbours: bool) -> WayOut:  # noqa: PLR0911
    """Return the next step, which always has a command.

    `record` is that of an unfinished replacement. `has_neighbours` is whether the namespace has another etcd.
    """
    surveyed, diagnosis = found.surveyed, found.diagnosis
    where = f"--user-cluster {surveyed.namespace}"
    which = f"{where} --stateful-set {surveyed.name}" if has_neighbours else where
    again, plan = f"replace-etcd diagnose {where}", f"replace-etcd plan {which}"
    if (
        diagnosis and diagnosis.cure is Cure.RESTORE
    ):  # no replacement can continue, and the recovery checks for one
        return after_lost_quorum(diagnosis, where)
    if record is not None:  # any other advice could disturb the replacement
        sentence = f"the replacement of {record.replica} has not finished; see where it stands"
        return WayOut(sentence=sentence, commands=[f"replace-etcd status {where}"])
    if diagnosis and diagnosis.doubts:
        pod = diagnosis.doubts[0].pod
        sentence = f"replace nothing; check the disk, the node and the limits of {pod}"
        return WayOut(sentence=sentence, commands=[kubectl(surveyed.namespace, "describe", "pod", pod)])
    if diagnosis is None or diagnosis.cure in (Cure.NONE_NEEDED, Cure.UNKNOWN):
        return WayOut(sentence=f"{_way_to_ask(found)}; then diagnose again", commands=[again])
    if surveyed.replacement is Replacement.POSSIBLE:
        return WayOut(sentence=f"replace {diagnosis.failed[0].pod}", commands=[f"replace-etcd start {which}"])
    advice = diagnosis.way_out
    if advice is None or (diagnosis.problem is Problem.MEMBERS_LEFT and not advice.commands):
        why = advice.sentence if advice else f"{surveyed.why}; the plan has the details"
        return WayOut(sentence=why, commands=[plan])
    if advice.commands:
        return advice
    pods = [
        each.pod for each in diagnosis.failed if each.way_out == advice and each.cause is not Cause.NO_POD
    ]
    if pods and diagnosis.cure is Cure.REPAIR:
        return WayOut(
            sentence=advice.sentence, commands=[kubectl(surveyed.namespace, "describe", "pod", pods[0])]
        )
    return WayOut(sentence=f"{advice.sentence}; then diagnose again", commands=[again])


def after_lost_quorum(diagnosis: EtcdDiagnosis, where: str) -> WayOut:
    """Return the next step for a cluster without a quorum. `where` is the option that names its namespace."""
    advice = diagnosis.way_out or WayOut(sentence=NO_QUORUM)
    return WayOut(
        sentence=f"{advice.sentence}. Save the evidence before anything is restarted",
        commands=[f"replace-etcd diagnose {where} --report etcd-report.json", *advice.commands],
    )


def _way_to_ask(found: ExaminedEtcd) -> str:
    members = found.evidence.members if found.evidence else []
    said = [
        *found.refusals,
        *(each.answer.words for each in members if each.answer and each.could_not_be_asked),
    ]
    remedy = way_out(said)
    return FIX_ACCESS if remedy == DEFAULT_REMEDY else remedy

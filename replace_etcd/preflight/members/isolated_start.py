"""Judges a trial Pod that starts etcd without the member's data, to see whether the data causes an unexplained crash.

Healthy survivors do not show that: they may have started before a Secret or ConfigMap was changed.
"""

import re
from dataclasses import dataclass

from replace_etcd.diagnosis.advice.missing_evidence import changed_inputs
from replace_etcd.diagnosis.evidence.case import Case
from replace_etcd.diagnosis.evidence.quoting import quoted
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.models.commands import ours
from replace_etcd.models.etcd_diagnosis import ActionKind, Cause, Cure, EtcdDiagnosis, NextAction
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.value import Observation

NAME = "start without the data"
_OF_ONE_POD = re.compile(r"\S*[\d/]\S*")
"""Paths, addresses and IDs differ between the member and the trial."""
_NO_ROLLOUT = "set updateStrategy to OnDelete before any edit, because a rollout would restart a survivor"
_NOT_MOUNTED = "no such file or directory"


@dataclass(frozen=True)
class IsolatedStart:
    """The result of the trial. etcd has served if no field is set."""

    error: str = ""
    """The error with which etcd has exited."""
    why_unknown: str = ""
    lacks_inputs: bool = False
    """Whether the trial Pod lacks a volume or a variable that the member's etcd uses."""

    @property
    def may_have_caused_error(self) -> bool:
        """Whether the trial itself explains its error, which then says nothing about a new member."""
        return self.lacks_inputs or _NOT_MOUNTED in self.error


def pods_to_try(observed: Observation, diagnosis: EtcdDiagnosis) -> list[str]:
    """Return the pods whose crash is unexplained. Skip a pod if its kubelet sends no log, as the trial needs one."""
    pods = []
    for failed in diagnosis.failed:
        if failed.is_symptom and failed.cause in (Cause.UNKNOWN_ERROR, Cause.UNEXPLAINED):
            logs = observed.member(failed.pod).logs
            if not logs.unread or logs.is_forbidden or etcd_options(observed.container).stated("log-outputs"):
                pods.append(failed.pod)
    return pods


def announce(pod: str) -> Check:
    """Announce the trial in the plan of a dry run, which creates no Pod."""
    return Check.warn(
        NAME, f"before any change, a trial Pod shows whether etcd starts without the data of {pod}"
    )


def check_isolated_start(
    observed: Observation, pod: str, start: IsolatedStart, sources: list[str], *, is_named: bool = False
) -> Check:
    """Refuse if the trial's etcd fails as the member does, and pass if it serves. Any other result is a doubt.

    A doubt refuses if a Secret or ConfigMap has changed, or if the trial does not explain its own error. It only
    warns otherwise, or if the request names the replica (`is_named`).
    """
    if not (start.error or start.why_unknown):
        return Check.ok(NAME, f"etcd serves in a trial Pod with the options of {pod}, and without its data")
    if start.error and _fails_alike(start, Case(observed.member(pod), observed.now).error):
        evidence = (
            f"etcd also fails without the data of {pod}, in an isolated trial Pod ({quoted(start.error)})"
        )
        places = " or ".join([*sources, "etcd's options"])
        remedy = Remedy.of(
            "correct what the error names, and restart no member that serves",
            why=f"the mistake is probably in {places}",
        ).because(_NO_ROLLOUT)
        return Check.refuse(NAME, evidence, remedy)
    why = start.why_unknown or f"the trial Pod has another error ({quoted(start.error)})"
    evidence = f"it is not known whether a new member would fail as {pod} does: {why}"
    if changed := changed_inputs(observed):
        remedy = Remedy.of(
            "compare that content with the error",
            why=f"no survivor has started with the current content of {enumerated(changed)}",
        ).otherwise(f"only if the content is right, start again with --replica {pod}")
        return Check.of(NAME, Verdict.WARN if is_named else Verdict.REFUSE, evidence, remedy)
    if start.error and not start.may_have_caused_error:
        remedy = (
            Remedy.of("correct what that error names", why="a new member may have the same error")
            .because(_NO_ROLLOUT)
            .otherwise(f"only if the error comes from the trial Pod itself, start again with --replica {pod}")
        )
        return Check.of(NAME, Verdict.WARN if is_named else Verdict.REFUSE, evidence, remedy)
    look = Remedy.of(["run ", ours("diagnose"), " to see which Secrets and ConfigMaps have changed"])
    return Check.warn(NAME, evidence, look)


def _fails_alike(start: IsolatedStart, of_member: str | None) -> bool:
    if of_member is None:
        return not start.may_have_caused_error
    return _OF_ONE_POD.sub("", start.error) == _OF_ONE_POD.sub("", of_member)


def diagnosis_after_trial(diagnosis: EtcdDiagnosis, checks: list[Check]) -> EtcdDiagnosis:
    """Return the diagnosis without its advice to replace, if the trial has refuted that advice."""
    refusal = next(
        (check for check in checks if check.name == NAME and check.verdict is Verdict.REFUSE), None
    )
    if refusal is None:
        return diagnosis
    remedy = refusal.detailed_remedy or Remedy.of(refusal.remedy)
    summary = " ".join(
        [*(f"{failed}." for failed in diagnosis.failed), "A new member may fail in the same way."]
    )
    action = NextAction(kind=ActionKind.REPAIR, remedy=remedy)
    return diagnosis.with_summary(summary, cure=Cure.REPAIR, remedy=remedy, next=action)

"""Gives every output the structured values of a check, a step or a situation, whichever release wrote it. No I/O.

What releases up to 0.4.0 have stored, and what their workers send, has only strings. They are converted here, so the
renderers know only values. The loaded models stay as they were stored, because `--json` and the API pass them on.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from pydantic import ValidationError

from replace_etcd.models import changed, stored_failures, stored_kept_data, stored_texts
from replace_etcd.models.advice import Line
from replace_etcd.models.commands import Command
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.failure import Failure, as_line
from replace_etcd.models.internal import Excerpt
from replace_etcd.models.janitor import Restored
from replace_etcd.models.plan import Check, Plan, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import Outcome, Progress, ReplacementResult, Step
from replace_etcd.models.situation import Situation
from replace_etcd.models.step_words import doing
from replace_etcd.models.survey import SurveyedEtcd


@dataclass(frozen=True)
class Account:
    """What has happened, what stays, and what is left to do; every medium keeps this order."""

    step: str = ""
    """What the step that has failed was doing; empty if no step has failed."""
    cause: str = ""
    said: str = ""
    """The quoted output of the tool that reported the failure, such as etcdctl's error."""
    findings: Sequence[Line] = ()
    stays: Sequence[Line] = ()
    remedy: Remedy | None = None

    @property
    def what_happened(self) -> str:
        """The cause, after the step that has failed."""
        return f"{self.step} failed: {self.cause}" if self.step else self.cause


def account_of(told: Situation) -> Account:
    """Return the account of a run that waits or has ended. `told` is the situation as the run has stored it."""
    # Releases 0.4.0 and 0.5.0 have presented kept data as something to clean up; it is shown as a plain fact.
    told = stored_kept_data.with_quiet_kept_data(told)
    if failure := told.failure:
        step = failure.step and doing(failure.step)
        return Account(step, failure.cause, failure.said, failure.findings, told.stays, _whole_remedy(told))
    # Without a `failure`, the commands have to be found in the texts. After a failure, which has a `cause`, any
    # statement may have commands; after a success, only one that begins with "left in place".
    split = stored_texts.lines if told.cause else stored_texts.stays
    findings = stored_texts.lines(told.cause) if told.cause else []
    return Account(
        step=told.step and doing(told.step),
        cause=str(findings.pop(0)) if findings and isinstance(findings[0], str) else "",
        findings=findings,
        stays=[line for each in told.stays for line in split(each)],
        remedy=_whole_remedy(told),
    )


def _whole_remedy(told: Situation) -> Remedy | None:
    typed = [each.model_copy(update={"command_values": commands_of(each)}) for each in told.remedy]
    return told.model_copy(update={"remedy": typed}).whole_remedy


def with_new_member(told: Situation, result: ReplacementResult | None) -> Situation:
    """Make "etcd-1: member 1a was replaced by 2b" the first line of a successful replacement's situation.

    The first line is `cause`, also after a success. A warning that was there moves to the top of `stays`.
    """
    if not (result and result.outcome is Outcome.REPLACED and result.new_member_id):
        return told
    replaced = f"{result.replica}: member {result.old_member_id} was replaced by {result.new_member_id}"
    if not result.old_member_id:  # the member was removed before the run
        replaced = f"{result.replica}: member {result.new_member_id} was added"
    achieved = Situation.of(replaced)
    stays = [*filter(None, [told.what_happened]), *told.stays]
    return changed(told, step="", cause=achieved.cause, failure=achieved.failure, stays=stays)


def account_of_progress(progress: Progress) -> Account:
    """Return why a run waits or has ended. A run of release 0.3.0 or older has only a reason."""
    return account_of(progress.situation or Situation(cause=progress.reason))


def account_of_failure(failure: Failure) -> Account:
    """Return the account of a failure that belongs to no `Situation`."""
    return account_of(Situation(failure=failure, remedy=failure.remedies))


def commands_of(remedy: Remedy) -> list[Command]:
    """Return the commands of a remedy."""
    return remedy.command_values or [*map(stored_texts.command, remedy.commands)]


def remedy_of(check: Check) -> Remedy:
    """Return the remedy of a check; its sentence is empty if the check has none."""
    return check.detailed_remedy or (stored_texts.remedy(check) if check.remedy else Remedy.of(""))


def without_diagnosis(check: Check, diagnosis: EtcdDiagnosis | None) -> Check:
    """Remove quotations of the diagnosis from a check's evidence, for an output that has just shown the diagnosis."""
    if diagnosis is None or check.verdict is Verdict.OK or not diagnosis.summary:
        return check
    member_findings = {str(member) for member in diagnosis.failed if str(member) in diagnosis.summary}
    own = [
        each.replace(diagnosis.summary, "").strip()
        for each in check.statements
        if each not in member_findings
    ]
    statements = [*filter(None, own)] or ["see the diagnosis above"]
    return changed(check, evidence=as_line(*statements), evidence_parts=statements)


def left_by(run: ReplacementResult | Restored | None) -> list[Failure]:
    """Return what a run has left in place, each with its remedies."""
    return (run.leftovers or [*map(stored_failures.failure_in, run.left)]) if run else []


def failure_of_record(record: Restored) -> Failure:
    """Return the janitor's reason for what it did with a record."""
    return record.failure or stored_failures.failure_in(record.reason)


def failure_of_step(step: Step) -> Failure:
    """Return why a step has failed."""
    return step.failure or stored_failures.failure_in(step.error)


def failure_of_attempt(message: str, details: Sequence[object]) -> Failure:
    """Return why an attempt has failed, from Temporal's form of its error."""
    # The first detail is the `Failure`. An older worker sends none, and a newer one may send unknown kinds of command.
    with suppress(IndexError, ValidationError):
        return Failure.model_validate(details[0])
    return stored_failures.failure_in(message)


def failure_in_reason(reason: str, plan: Plan | None = None) -> Failure:
    """Return why a run without a situation waits or has ended, leaving out the refusals of its plan."""
    failure = stored_failures.failure_in_reason(stored_texts.after_refusal(reason, plan))
    # Whole commands have become remedies. A command that is still in the cause was truncated, so it is hidden.
    return failure.model_copy(update={"cause": stored_texts.without_commands(failure.cause)})


def error_of(step: Step) -> str:
    """Return why a step has failed, without the remedies, for a place that shortens or wraps the text."""
    if step.error and step.excerpt:
        return _up_to(step.error, step.excerpt)
    return failure_of_step(step).description if step.error else ""


def note_of(step: Step) -> str:
    """Return a step's note up to its first command."""
    return _up_to(step.note, step.excerpt)


def reason_of_record(record: Restored) -> str:
    """Return the janitor's reason, which may quote the record, up to its first command."""
    return _up_to(record.reason, record.excerpt)


def user_cluster_of(finding: Check) -> str:
    """Return the first user cluster of a finding: a `Check` that a fleet's plan shows once for several clusters."""
    return finding.first_user_cluster or stored_texts.first_user_cluster(finding.name)


def reason_of_replicas(finding: Check) -> str:
    """Return the text of a fleet's finding, without its heading and up to its first command."""
    excerpt = finding.excerpt
    text = _up_to(finding.evidence, excerpt)
    if excerpt is None:
        return stored_texts.without_heading(text)
    end_of_heading, _ = excerpt
    return text[end_of_heading:]


def why_of(etcd: SurveyedEtcd) -> Failure:
    """Return the reason for the forecast of a survey."""
    return etcd.failure or (stored_failures.advice_in(etcd.why) if etcd.why else Failure(cause=""))


def _up_to(text: str, excerpt: Excerpt | None) -> str:
    """Return the text up to its first command, with an ellipsis if anything is cut."""
    if excerpt is None:
        return text and stored_texts.without_commands(text)
    _, end = excerpt
    return f"{text[:end]}…" if end < len(text) else text

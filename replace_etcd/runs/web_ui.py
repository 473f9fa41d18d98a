"""Renders the Markdown for a workflow's page in the Temporal Web UI, and its questions and errors. No I/O."""

import json
import re
import shlex
from collections.abc import Sequence

from pydantic import BaseModel, ValidationError

from replace_etcd.models.advice_text import as_markdown, is_command, lines_of, printable, way_out_of
from replace_etcd.models.cluster_identity import ClusterIdentity
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.failed_replicas import FailedReplica, in_words
from replace_etcd.models.invalid import problems
from replace_etcd.models.janitor import Restored
from replace_etcd.models.phase import JOINING, REJOINED, Phase
from replace_etcd.models.plan import Check, Plan, Verdict
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Progress, Step
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.answers import ANSWERS, AnswerCommand, answers_of, command, question_of
from replace_etcd.temporal.admin_clusters import type_of

VERDICTS = {Verdict.OK: "ok", Verdict.WARN: "**warn**", Verdict.REFUSE: "**refuse**"}
WORST_FIRST = [Verdict.REFUSE, Verdict.WARN, Verdict.OK]

MOST_ROWS = 60
"""The server refuses a page of more than 20,000 bytes."""
LONGEST_REASON = 120
HELD = "Held: a person has to decide"
EDIT_STAYS = "the StatefulSet keeps --initial-cluster-state=existing and OnDelete"


def details(
    workflow_id: str, request: ReplacementRequest | RecoveryRequest, plan: Plan | None, progress: Progress
) -> str:
    """Render the page of a replacement: the diagnosis, any pending question, the steps, and the plan."""
    target = plan.target if plan else None
    replica = target.replica if target else request.failed_replica or "the failed replica"
    if isinstance(request, RecoveryRequest):
        replica = f"the recovery of {plan.recovery.stateful_set if plan and plan.recovery else 'etcd'}"
    outcome = f": {progress.outcome.value.replace('_', ' ')}" if progress.outcome else ""
    lines = [f"### {replica} of {request.user_cluster}{outcome}", ""]
    lines += [as_markdown(str(progress.etcd)), ""] if progress.etcd else []
    lines += in_cluster(progress.cluster)
    lines += rejection(progress.rejected_signal)
    if progress.diagnosis:
        lines += _diagnosis(progress.diagnosis)
    if progress.waiting_for:
        lines += _question(workflow_id, type_of(request), progress)
    elif progress.reason:
        lines += [as_markdown(progress.reason), ""]
    lines += _checklist(progress)
    if plan is not None:
        lines += _plan(plan, replica)
    return "\n".join(lines)


def _cell(text: str) -> str:
    return as_markdown(text).replace("|", "/")


def _block(lines: list[str]) -> list[str]:
    """Render a code block whose fence is longer than any run of backticks in the lines."""
    longest = max((len(run) for line in lines for run in re.findall("`+", line)), default=0)
    fence = "`" * max(3, longest + 1)
    return [fence, *map(printable, lines), fence]


def in_cluster(cluster: ClusterIdentity | None) -> list[str]:
    """Render the Kubernetes cluster of a plan; nothing if the plan names none."""
    return [f"In {as_markdown(str(cluster))}", ""] if cluster else []


def rejection(text: str) -> list[str]:
    """Render why a signal was rejected; nothing for an empty text."""
    return [f"**Not accepted:** {as_markdown(text)}", ""] if text else []


def _diagnosis(diagnosis: EtcdDiagnosis) -> list[str]:
    lines = [as_markdown(diagnosis.summary), ""]
    for member in diagnosis.failed:
        if member.log:
            lines += [f"The last lines of the log of {member.pod}:", "", *_block(member.log), ""]
    return lines


def _question(workflow_id: str, workflow_type: str, progress: Progress) -> list[str]:
    """Render the pending question, and the commands for each possible answer."""
    waits = question_of(progress.waiting_for or "").waits
    heading = HELD if progress.waiting_for == "resolve" else f"{waits[0].upper()}{waits[1:]}"
    lines = [f"**{heading}** (until {progress.deadline:%Y-%m-%d %H:%M} UTC).", ""]
    if progress.reason:
        for line in progress.reason.splitlines():
            quoted = _block([line]) if is_command(line) else [f"{as_markdown(line)}  "]
            lines += [f"> {each}" for each in quoted]
        lines.append("")
    for choice in progress.choices:
        answer = answers_of(workflow_id, workflow_type)[choice]
        commands = [each(choice, workflow_id, workflow_type) for each in (command, temporal_command)]
        lines += [f"**{choice}**: {answer.meaning}", "", *_block("\n".join(commands).splitlines()), ""]
        lines += [in_web_ui(answer), ""]
    return lines


def temporal_command(choice: str, workflow_id: str, workflow_type: str = "") -> str:
    """The `temporal` CLI command that gives this answer."""
    answer = answers_of(workflow_id, workflow_type)[choice]
    return (
        f"temporal workflow update execute \\\n"
        f"  --workflow-id {shlex.quote(workflow_id)} \\\n"
        f"  --name {answer.update} --input '{json.dumps(answer.argument)}'"
    )


def in_web_ui(answer: AnswerCommand) -> str:
    """How to give this answer in Temporal's Web UI, in Markdown."""
    where = "On this page: *More Actions*, then *Send an Update* or *Send a Signal*"
    return f"{where}, with the name `{answer.update}` and the data `{json.dumps(answer.argument)}`"


def _checklist(progress: Progress) -> list[str]:
    """Render the steps as a list with Unicode check marks, because the Web UI does not render `[x]`."""
    lines = ["#### Steps", ""]
    for step in progress.steps:
        tries = f" ({step.attempts} attempts)" if step.attempts > 1 else ""
        text = step.error or step.note
        note = f": {text}" if text and text != step.summary else ""
        described = as_markdown(f"{step.summary or step.name}{note}{tries}")
        lines.append(f"- {'✘' if step.error else '✔'} {described}")
    if progress.current:
        lines.append(f"- … **{progress.current.replace('_', ' ')}**")
    return [*lines, ""]


def _plan(plan: Plan, replica: str) -> list[str]:
    lines = []
    if plan.actions:
        lines += [f"#### Plan for {replica}", ""]
        lines += [f"{number}. {as_markdown(action)}" for number, action in enumerate(plan.actions, 1)] + [""]
    if evicted := [f"{pod.namespace}/{pod.name}" for pod in plan.drained if pod.evict]:
        lines += [f"The drain evicts: {', '.join(evicted)}", ""]
    return [*lines, "#### Checks", "", *_verdicts(plan.checks)]


def diagnosis_details(checks: list[Check]) -> str:
    """Render the page of a `doctor` run: the table of its checks."""
    return "\n".join(_verdicts(checks))


def _verdicts(checks: list[Check]) -> list[str]:
    """Render the checks as a table, refusals first, followed by each remedy that has commands."""
    lines, below = ["| verdict | check | evidence |", "|---|---|---|"], []
    for check in sorted(checks, key=lambda check: WORST_FIRST.index(check.verdict)):
        way_out = way_out_of(check)
        in_table = f" ({check.way_out})" if check.way_out and not check.commands else ""
        lines.append(
            f"| {VERDICTS[check.verdict]} | {_cell(check.name)} | {_cell(check.evidence + in_table)} |"
        )
        if check.commands:
            remedy = f"**{as_markdown(check.name)}**: {as_markdown(way_out.sentence)}:"
            below += ["", remedy, "", *_block(check.commands)]
            below += ["", as_markdown(way_out.afterwards)] if way_out.afterwards else []
    return [*lines, *below]


def restored_details(records: list[Restored], steps: list[Step], current: str | None) -> str:
    """Render the janitor's page: every record of a replacement that it found, and what it does about each."""
    if not records:
        return "There is no record of a replacement or a recovery."
    lines = ["| user cluster | replica | phase | verdict | |", "|---|---|---|---|---|"]
    for one in records:
        verdict = f"{one.verdict.value}, **restored**" if one.outcome else one.verdict.value
        where = f"| {one.user_cluster} | {one.replica} | {one.phase.value} | {verdict} |"
        lines.append(f"{where} {_cell(one.reason)} |")
    lines.append("")
    lines += [
        f"- {'✘' if one.error else '✔'} {as_markdown(f'{one.summary} {one.error}'.rstrip())}" for one in steps
    ]
    if current:
        lines.append(f"- … **{current.replace('_', ' ')}**")
    return "\n".join(lines)


def page(
    workflow_id: str, replicas: Sequence[FailedReplica], *, reason: str = "", choices: Sequence[str] = ()
) -> str:
    """Render the page of `ReplaceFailedReplicas`: its question, then the replicas in their order of replacement."""
    lines = [f"### Failed replicas: {in_words(replicas) or 'none'}", ""]
    if reason:
        lines += [as_markdown(reason), ""]
    for choice in choices:
        lines += [f"**{choice}**: {ANSWERS[choice].meaning}", ""]
        lines += ["```", command(choice, workflow_id), "```", in_web_ui(ANSWERS[choice]), ""]
    lines += ["| user cluster | replica | node | state | |", "|---|---|---|---|---|"]
    lines += [_row(each) for each in replicas[:MOST_ROWS]]
    if (more := len(replicas) - MOST_ROWS) > 0:
        lines += ["", f"and {more} more; the query `replicas` lists all of them"]
    return "\n".join(lines)


def _row(one: FailedReplica) -> str:
    state = one.state.replace("_", " ")
    reason = _cell(one.reason[:LONGEST_REASON])
    return f"| {one.user_cluster} | {one.replica} | {one.node} | {state} | {reason} |"


def refusal(plan: Plan) -> str:
    """Return the error message of a refused replacement: every refusing check with its remedy."""
    refusals = [f"{check.name}: {check.evidence} ({check.way_out})" for check in plan.refusals]
    return f"refused by the preflight: {'; '.join(refusals)}"


def held(why: str, refusals: list[Check], stays: str) -> str:
    """Return the question of a replacement on hold: what happened, the remedy, and the state that remains meanwhile.

    Each statement and each command is on its own line.
    """
    statements = [why, "when that is repaired, resolve retry"]
    if refusals:
        statements = [text for check in refusals for text in (check.evidence, _while_held(check.way_out))]
    return "\n".join([*(line for text in statements for line in lines_of(text)), f"meanwhile {stays}"])


def _while_held(way_out: str) -> str:
    """Adapt a remedy to a hold: no new replacement can start until the held replacement has ended."""
    new_volume = "start again with --new-volume"  # the request of a running workflow cannot change
    return way_out.replace("then start again", "then resolve retry").replace(
        new_volume, f"resolve abandon and {new_volume}"
    )


def dead_node(target: ReplacementTarget) -> str:
    """Return the question to the operator when the failed member's node is not Ready, or was deleted."""
    lease = target.node_lease or "unknown"
    state = f"is not Ready (last renewal of its lease: {lease})"
    if target.node_is_deleted:
        state = "was deleted from Kubernetes"
    give_up = "resolve with abandon" if target.is_removed else "abort"
    problem = f"{target.node}, the node of {target.replica}, {state}"
    if target.volume_can_move:
        otherwise = "if you know that the machine is off, confirm it, and the pod moves to another node"
        if not target.node_is_deleted:
            otherwise += (
                "; a network volume follows after six minutes, or at once if you confirm with --out-of-service, which"
                " sets the taint node.kubernetes.io/out-of-service until the pod has started"
            )
    elif target.volume_to_leave:
        otherwise = (
            "if you know that the machine is off, confirm it, and the replica starts elsewhere on a new volume;"
            f" PersistentVolume {target.volume_to_leave} is kept"
        )
    elif target.pod_volume:
        otherwise = f"its data is in {target.pod_volume} on that node, so do not delete the pod"
    else:
        otherwise = (
            f"its volume {target.claim} is bound to that node, so the member cannot move to another one, unless you"
            f" {give_up} and start again with --new-volume"
        )
    return f"{problem}; bring the node back and resolve with retry, or {give_up}; {otherwise}"


def what_stays(phase: Phase, target: ReplacementTarget, *, removed: bool) -> str:
    """Describe the state that an unfinished replacement leaves. `removed` means the survivors confirmed the removal."""
    if target.in_place:
        member = "the member is removed" if removed else "nobody can tell whether the member is removed"
        return f"{member}; until its successor is a voter, a finalizer keeps {', '.join(target.replicas)} stopped"
    if phase in REJOINED:
        member, edit = "the new member is a voter", "; the StatefulSet stays as it is now"
    elif not removed:
        member = "nobody can tell whether the member is removed: the node stays cordoned"
        edit = f", and {EDIT_STAYS}"
    else:
        member, edit = "the member is removed", f": {EDIT_STAYS}, which is safe for members with data"
    if not target.edit_policy.allows_edits:
        return f"{member}; StatefulSet and PodDisruptionBudget were not changed"
    state = f"{member}{edit}"
    if service := target.service_to_widen:
        state = f"{state}; Service {service} names pods that are not Ready until the replacement is finished"
    if phase in JOINING:
        return f"{state}; the PodDisruptionBudget admits no eviction until the replacement is finished"
    return f"{state}; the PodDisruptionBudget is restored"


def invalid_input(error: ValidationError, kind: type[BaseModel] = ReplacementRequest) -> str:
    """Return the error message for invalid input: each invalid field with the reason, and the names of all fields."""
    fields = kind.model_fields
    required = ", ".join(name for name, field in fields.items() if field.is_required())
    known = ", ".join(fields) + (f"; {required} is required" if required else "")
    return f"invalid input: {'; '.join(problems(error, kind))} (the fields are: {known})"


def invalid_answer(error: ValidationError, kind: type[BaseModel], name: str, workflow_type: str) -> str:
    """Return the error message for an answer with invalid data: an example, and each invalid field."""
    example = next(each.argument for each in answers_of("", workflow_type).values() if each.update == name)
    return f"send data such as {json.dumps(example)}; {'; '.join(problems(error, kind))}"

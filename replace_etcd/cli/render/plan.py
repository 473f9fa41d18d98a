"""Prints a plan: the diagnosis, the checks, the steps, and whether the drain evicts or leaves each pod."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence

from rich.console import Console
from rich.table import Table
from rich.text import Text

from replace_etcd.models.advice_text import is_command, lines_of, printable, way_out_of
from replace_etcd.models.doctor import DoctorReport
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.plan import REPLICA_RECOMMENDED, Check, DrainedPod, Plan, Verdict
from replace_etcd.models.result import Progress

COLOURS = {Verdict.OK: "green", Verdict.WARN: "yellow", Verdict.REFUSE: "red"}
WORST_LAST = [Verdict.OK, Verdict.WARN, Verdict.REFUSE]


def print_plan(console: Console, plan: Plan, *, verbose: bool = False) -> None:
    """Print the diagnosis, all checks, the steps and the pods of the drain.

    A plan that was refused before the members were queried has no diagnosis, and leads with the evidence of its first
    refusal instead.
    """
    if plan.diagnosis is None and plan.refusals:
        _print_line(console, plan.refusals[0].evidence, "bold")
        console.print()
    print_diagnosis(console, plan.diagnosis)
    print_checks(console, [check for check in plan.checks if verbose or check.verdict is not Verdict.OK])
    _print_actions(console, plan.actions)
    _print_drain(console, plan.drained)


def print_plan_to_approve(console: Console, progress: Progress, *, verbose: bool = False) -> None:
    """If the run waits for approval, print the diagnosis, the warnings, the steps, and the pods to be evicted."""
    if progress.waiting_for != "approval":
        return
    console.print()
    print_diagnosis(console, progress.diagnosis)
    print_checks(
        console, [check for check in progress.verdicts if verbose or check.verdict is not Verdict.OK]
    )
    _print_actions(console, progress.actions)
    _print_drain(console, [pod for pod in progress.drained if pod.evict])


def print_diagnosis(console: Console, diagnosis: EtcdDiagnosis | None) -> None:
    """Print the cause of the failure and its remedy, then the end of each log in which no cause was recognised."""
    if diagnosis is None:
        return
    _print_line(console, diagnosis.summary, "bold")
    for member in diagnosis.failed:
        if member.log:
            _print_line(console, f"the last lines of the log of {member.pod}:")
        for line in member.log:
            _print_line(console, f"  | {line}", "dim")
    console.print()


def print_advice(console: Console, text: str) -> None:
    """Print advice on one line, or, if it contains commands, with each clause and each command on its own line."""
    lines = lines_of(text)
    for line in lines if any(map(is_command, lines)) else [text]:
        _print_line(console, f"  {line}" if is_command(line) else line)


def print_next_start(console: Console, checks: Sequence[Check] = ()) -> None:
    """Print the `start` command for the plan just shown, and also with `--drain replica` if a check recommends it."""
    command = (
        f"  {shlex.join(['replace-etcd', 'start', *sys.argv[2:]])}"  # `start` accepts all options of `plan`
    )
    console.print("carry it out with:", markup=False)
    console.print(command, markup=False, soft_wrap=True)
    if any(REPLICA_RECOMMENDED in check.evidence for check in checks):
        console.print("or, so that no other pod is moved:", markup=False)
        console.print(f"{command} --drain replica", markup=False, soft_wrap=True)


def print_checks(console: Console, checks: Sequence[Check]) -> None:
    """Print the checks, as a table on a terminal and otherwise one per line, then the commands of their remedies.

    Refusals come last, so that they are next to the prompt.
    """
    if not checks:
        return
    rows = sorted(checks, key=lambda check: WORST_LAST.index(check.verdict))
    if console.is_terminal:
        table = Table("VERDICT", "CHECK", "EVIDENCE", box=None, pad_edge=False)
        for check in rows:
            verdict = Text(check.verdict.value, style=COLOURS[check.verdict])
            table.add_row(verdict, check.name, _evidence(check))
        table.columns[0].no_wrap = True
        console.print(table)
    else:
        width = max(len(check.name) for check in rows)
        for check in rows:
            line = f"{check.verdict.value:<7} {check.name:<{width}}  {_evidence(check)}"
            _print_line(console, line)
    console.print()
    for check in rows:
        if check.commands:
            _print_remedy(console, check)


def _evidence(check: Check) -> Text:
    evidence = Text(printable(check.evidence))
    if check.way_out and not check.commands:
        evidence.append(f" ({printable(check.way_out)})", style=_style(check))
    return evidence


def _style(check: Check) -> str:
    return "bold" if check.verdict is Verdict.REFUSE else "dim"


def _print_remedy(console: Console, check: Check) -> None:
    """Print a check's remedy below the table: in a table cell, a command would be wrapped and could not be pasted."""
    way_out = way_out_of(check)
    _print_line(console, f"{check.name}: {way_out.sentence}:", _style(check))
    for command in way_out.commands:
        _print_line(console, f"  {command}")
    if way_out.afterwards:
        _print_line(console, way_out.afterwards, _style(check))
    console.print()


def _print_line(console: Console, text: str, style: str = "") -> None:
    """Print text literally: not wrapped, and without interpreting markup, emoji codes or control characters."""
    console.print(Text(printable(text), style=style), soft_wrap=True)


def _print_actions(console: Console, actions: Sequence[str]) -> None:
    for number, action in enumerate(actions, 1):
        console.print(f"{number:>3}. {action}", markup=False, soft_wrap=True)
    if actions:
        console.print()


def _print_drain(console: Console, pods: Sequence[DrainedPod]) -> None:
    if not pods:
        return
    table = Table("DRAIN", "POD", "REASON", box=None, pad_edge=False)
    for pod in sorted(pods, key=lambda pod: (not pod.evict, pod.namespace, pod.name)):
        table.add_row(
            "evicts" if pod.evict else "leaves", Text(f"{pod.namespace}/{pod.name}"), Text(pod.reason)
        )
    console.print(table)
    console.print()


def print_doctor_report(report: DoctorReport | None, checks: list[Check]) -> None:
    """Print the checks of `doctor`, and which worker took part in them."""
    console = Console(highlight=False)
    print_checks(console, checks)
    if report:
        console.print(f"checked by the worker {report.version} on {report.host}", markup=False)

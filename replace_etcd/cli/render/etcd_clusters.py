"""The tables of `discover` and `survey`, with a row for each etcd cluster."""

from __future__ import annotations

from rich.console import Console
from rich.table import Table
from rich.text import Text

from replace_etcd.cli.exits import print_message
from replace_etcd.cli.render.replacements import NOT_WRAPPED
from replace_etcd.models.discovery import Discovery, HostedEtcd, JoinMethod
from replace_etcd.models.survey import Survey, SurveyedEtcd, SurveyedMember

JOIN_METHODS = {
    JoinMethod.ADDED: "has to be added",
    JoinMethod.IMAGE: "adds itself",
    JoinMethod.OPERATOR: "left to its operator",
}


def print_discovery(found: Discovery) -> None:
    """Print each etcd StatefulSet with its product, and whether its members can be replaced."""
    console = Console(highlight=False)
    if not found.etcds:
        console.print("the worker sees no StatefulSet with etcd", markup=False)
        return
    table = Table(
        *("NAMESPACE", "STATEFULSET", "REPLICAS", "RECOGNISED AS", "NEW MEMBER", "CAN BE REPLACED"),
        box=None,
        pad_edge=False,
    )
    for etcd in found.etcds:
        table.add_row(*map(Text, _discovery_row(etcd)))
    if not console.is_terminal:
        console.width = NOT_WRAPPED
    console.print(table)


def _discovery_row(etcd: HostedEtcd) -> tuple[str, ...]:
    yes = f"yes, if {etcd.provided_that}" if etcd.provided_that else "yes"
    can = f"no: {etcd.why_not}" if etcd.why_not else yes
    known = etcd.recognised_as or "unknown"
    return etcd.namespace, etcd.name, str(etcd.replicas), known, JOIN_METHODS[etcd.join_method], can


def print_survey(found: Survey, *, wide: bool) -> None:
    """Print the health of each etcd cluster; with `wide`, also each member with its node."""
    console = Console(highlight=False)
    if not found.etcds:
        none = "the worker sees no StatefulSet with etcd"
        console.print(f"none of {found.seen} etcd matches" if found.seen else none, markup=False)
        return
    headings = ["NAMESPACE", "STATEFULSET", "HEALTHY", "NOT HEALTHY", "REPLACEMENT"]
    table = Table(*headings, *(["MEMBERS"] if wide else []), box=None, pad_edge=False)
    for etcd in found.etcds:
        table.add_row(*map(Text, _survey_row(etcd, wide=wide)))
    if not console.is_terminal:
        console.width = NOT_WRAPPED * (2 if wide else 1)
    console.print(table)
    print_message(found.summary)


def _survey_row(etcd: SurveyedEtcd, *, wide: bool) -> list[str]:
    others = "; ".join(member.in_words for member in etcd.not_healthy)
    answer = etcd.replacement.in_words + (f": {etcd.why}" if etcd.why else "")
    row = [etcd.namespace, etcd.name, etcd.healthy, others, answer]
    return [*row, ", ".join(map(_describe_member, etcd.members))] if wide else row


def _describe_member(member: SurveyedMember) -> str:
    where = f" on {member.node}" if member.node else ""
    since = f" since {member.since.astimezone():%Y-%m-%d %H:%M:%S}" if member.since else ""
    return f"{member.pod} {member.health.value}{where}{since}"

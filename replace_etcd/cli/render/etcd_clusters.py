"""The tables of `discover` and `survey`, with a row for each etcd cluster."""

from rich.table import Table
from rich.text import Text

from replace_etcd.cli.console import new_console
from replace_etcd.cli.exits import print_message
from replace_etcd.cli.render.replacements import NOT_WRAPPED
from replace_etcd.cli.render.text import lines_of_remedy, print_line, print_lines
from replace_etcd.models.account import account_of_failure
from replace_etcd.models.advice import Line
from replace_etcd.models.discovery import Discovery, HostedEtcd, JoinMethod
from replace_etcd.models.ending import in_short
from replace_etcd.models.failure import Failure
from replace_etcd.models.survey import Survey, SurveyedEtcd, SurveyedMember

NONE_SEEN = "no StatefulSet with etcd was found"
JOIN_METHODS = {
    JoinMethod.ADDED: "has to be added",
    JoinMethod.IMAGE: "adds itself",
    JoinMethod.OPERATOR: "left to its operator",
}


def print_discovery(found: Discovery) -> None:
    """Print each etcd StatefulSet with its product, and whether its members can be replaced."""
    if not found.etcds:
        print_line(new_console(), NONE_SEEN)
        return
    headings = ["NAMESPACE", "STATEFULSET", "REPLICAS", "RECOGNISED AS", "NEW MEMBER", "CAN BE REPLACED"]
    _print_table(headings, [(_discovery_row(etcd), []) for etcd in found.etcds])


def _discovery_row(etcd: HostedEtcd) -> list[str]:
    yes = f"yes, if {etcd.provided_that}" if etcd.provided_that else "yes"
    verdict = f"no: {etcd.why_not}" if etcd.why_not else yes
    product = etcd.recognised_as or "unknown"
    joins = JOIN_METHODS.get(etcd.join_method, etcd.join_method.value)
    return [etcd.namespace, etcd.name, str(etcd.replicas), product, joins, verdict]


def print_survey(found: Survey, *, wide: bool) -> None:
    """Print the health of each etcd cluster; with `wide`, also each member with its node."""
    if not found.etcds:
        print_line(new_console(), f"none of {found.seen} etcd matches" if found.seen else NONE_SEEN)
        return
    headings = ["NAMESPACE", "STATEFULSET", "HEALTHY", "NOT HEALTHY", "REPLACEMENT", *["MEMBERS"] * wide]
    _print_table(
        headings,
        [(_survey_row(etcd, wide=wide), _advice(etcd)) for etcd in found.etcds],
        wide=wide,
    )
    print_message(found.summary)


def _print_table(
    headings: list[str], rows: list[tuple[list[str], list[Line]]], *, wide: bool = False
) -> None:
    """Print the rows, and below them each row's reason if it has commands, which a table would wrap."""
    console, table = new_console(), Table(*headings, box=None, pad_edge=False)
    for cells, _ in rows:
        table.add_row(*map(Text, cells))
    if not console.is_terminal:
        console.width = NOT_WRAPPED * (2 if wide else 1)
    console.print(table, soft_wrap=False)
    for (namespace, name, *_), why in rows:
        if why:
            print_lines(console, [f"{namespace}/{name}: {why[0]}", *why[1:]])


def _advice(etcd: SurveyedEtcd) -> list[Line]:
    """Return a row's whole reason if it has a command, at which the table cuts it; otherwise nothing."""
    why = etcd.failure or Failure(cause="")
    remedy = account_of_failure(why).remedy
    if not (remedy and remedy.has_commands):
        return []
    lines = lines_of_remedy(remedy)
    return [why.description, *lines] if why.description else lines


def _survey_row(etcd: SurveyedEtcd, *, wide: bool) -> list[str]:
    unhealthy = "; ".join(member.in_words for member in etcd.not_healthy)
    answer = etcd.replacement.in_words + (f": {in_short(etcd.failure)}" if etcd.failure else "")
    row = [
        etcd.namespace,
        etcd.name,
        etcd.instead_of_count or etcd.healthy,
        unhealthy or etcd.cause_of_whole,
        answer,
    ]
    return [*row, ", ".join(map(_describe_member, etcd.members))] if wide else row


def _describe_member(member: SurveyedMember) -> str:
    where = f" on {member.node}" if member.node else ""
    since = f" since {member.since.astimezone():%Y-%m-%d %H:%M:%S}" if member.since else ""
    return f"{member.pod} {member.health.value}{where}{since}"

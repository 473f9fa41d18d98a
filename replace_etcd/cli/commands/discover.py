"""`discover`: let a worker list the etcd StatefulSets that it may see."""

from __future__ import annotations

from rich.console import Console
from rich.table import Table
from rich.text import Text

from replace_etcd.cli.ask_worker import ask_any_worker, request_of
from replace_etcd.cli.exits import Exit, print_message
from replace_etcd.cli.json_output import print_json
from replace_etcd.cli.tables import NOT_WRAPPED
from replace_etcd.models.discovery import (
    ID_PREFIX,
    WORKFLOW_TYPE,
    Discovery,
    DiscoveryRequest,
    HostedEtcd,
    JoinMethod,
)

WAYS = {
    JoinMethod.ADDED: "has to be added",
    JoinMethod.IMAGE: "adds itself",
    JoinMethod.OPERATOR: "left to its operator",
}


async def discover(user_cluster: str | None, *, as_json: bool) -> int:
    """Print them; the exit code says whether the worker may see any."""
    request = request_of(DiscoveryRequest, user_cluster=user_cluster)
    summary = f"look for etcd in {user_cluster or 'the admin cluster'}"
    task_queue, found = await ask_any_worker(
        WORKFLOW_TYPE, request, Discovery, id_prefix=ID_PREFIX, summary=summary
    )
    if as_json:
        print_json({"task_queue": task_queue, **found.model_dump(mode="json")})
    else:
        _print(found)
    for note in found.not_seen:
        print_message(note)
    return Exit.REFUSED if found.not_seen and not found.etcds else Exit.OK


def _print(found: Discovery) -> None:
    console = Console(highlight=False)
    if not found.etcds:
        console.print("the worker sees no StatefulSet with etcd", markup=False)
        return
    table = Table(
        *("NAMESPACE", "STATEFULSET", "REPLICAS", "RECOGNISED AS", "NEW MEMBER", "CAN BE REPLACED"),
        box=None,
        pad_edge=False,
    )
    for one in found.etcds:
        table.add_row(*map(Text, _row(one)))
    if not console.is_terminal:
        console.width = NOT_WRAPPED
    console.print(table)


def _row(one: HostedEtcd) -> tuple[str, ...]:
    can = f"no: {one.why_not}" if one.why_not else "yes"
    known = one.recognised_as or "unknown"
    return one.namespace, one.name, str(one.replicas), known, WAYS[one.join_method], can

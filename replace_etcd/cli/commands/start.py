"""`replace-etcd plan` and `start`: replace one failed member, or all failed members of a node or an admin cluster.

In the fields of a request, None stands for an option that was not given. Such a field is not sent, so that the value
from `--input` or the workflow's default applies.
"""

from __future__ import annotations

import secrets
from datetime import UTC, datetime
from typing import Annotated, Any

import typer
from rich.console import Console
from temporalio.client import Client, WorkflowFailureError, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import ApplicationError, WorkflowAlreadyStartedError

from replace_etcd.cli import connection, options, requests
from replace_etcd.cli.connection import retry_during_outage
from replace_etcd.cli.exits import CliError, Exit, run_command
from replace_etcd.cli.follow import follow, follow_to_exit_code, report_ending
from replace_etcd.cli.options import Text
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.plan import print_next_start
from replace_etcd.cli.render.progress import Narrator, ProgressView
from replace_etcd.cli.render.replacements import (
    print_ending,
    print_failed_replicas,
    print_fleet_started,
    print_started,
)
from replace_etcd.models.failed_replicas import (
    ID_PREFIX,
    WORKFLOW_TYPE,
    FailedReplicasRequest,
    FailedReplicasResult,
)
from replace_etcd.models.result import Outcome
from replace_etcd.temporal import replacements
from replace_etcd.temporal.admin_clusters import prefix_of

FleetRun = WorkflowHandle[Any, FailedReplicasResult]
FLEET_INTERRUPTED = "stopped watching; replacements that have started continue"

Incident = Annotated[Text, typer.Option(help="Incident or ticket, for the audit.")]
Reason = Annotated[Text, typer.Option(help="Reason for the replacement, for the audit.")]
RequireApproval = Annotated[
    bool, typer.Option("--require-approval", help="After the checks, wait until the plan is approved.")
]
Watch = Annotated[
    bool,
    typer.Option(
        "--watch", help="Follow the replacement until it ends, and exit with the code of its outcome."
    ),
]
OnNode = Annotated[
    Text,
    typer.Option(
        help="With --user-cluster: refuse unless the failed member is on this node."
        " Without --user-cluster: replace every failed member on this node."
    ),
]
AllFailed = Annotated[
    bool,
    typer.Option(
        "--all-failed", help="Replace every failed member in the admin cluster, under one approval."
    ),
]
AtOnce = Annotated[
    int | None,
    typer.Option(help="With several failed members: how many to replace concurrently.", show_default="5"),
]
KeepEmptydirData = Annotated[
    bool, typer.Option("--keep-emptydir-data", help="Refuse to evict pods with emptyDir volumes.")
]
ForceDrain = Annotated[
    bool, typer.Option("--force-drain", help="Also evict pods that no controller would re-create.")
]
RequireSnapshot = Annotated[
    bool,
    typer.Option("--require-snapshot", help="Refuse if no snapshot of a surviving member can be stored."),
]
NewVolume = Annotated[
    bool,
    typer.Option(
        "--new-volume",
        help="If the member's volume is bound to a dead node, start the member on another node"
        " with a new volume, and keep the old volume.",
    ),
]
ClientSecret = Annotated[
    Text,
    typer.Option(
        metavar="NAME",
        help="Secret with the certificate or password of etcd's root, if the worker's settings name several.",
    ),
]
Input = Annotated[
    Text,
    typer.Option(
        "--input",
        metavar="JSON|@FILE",
        help="The whole request as a JSON object; other options take precedence.",
    ),
]


@options.with_temporal_options
def plan(
    *,
    user_cluster: options.UserCluster = None,
    stateful_set: options.StatefulSet = None,
    replica: options.Replica = None,
    incident: Incident = None,
    requested_by: options.RequestedBy = None,
    node: OnNode = None,
    all_failed: AllFailed = False,
    join_as: options.JoinAs = None,
    pdb: options.Pdb = None,
    drain: options.Drain = None,
    keep_emptydir_data: KeepEmptydirData = False,
    force_drain: ForceDrain = False,
    require_snapshot: RequireSnapshot = False,
    new_volume: NewVolume = False,
    client_secret: ClientSecret = None,
    input_text: Input = None,
    as_json: options.AsJson = False,
) -> None:
    """Show every check, the steps, and the pods that the drain would evict; changes nothing.

    A plan can also be made while a replacement is running. Exit codes: 0 no check
    refuses, 2 bad input, 3 a start would be refused.
    """
    fields = {
        "user_cluster": user_cluster,
        "stateful_set": stateful_set,
        "failed_replica": replica,
        "incident": incident,
        "requested_by": requested_by,
        "node": node,
        "join_as": join_as,
        "pod_disruption_budget": pdb,
        "drain": drain,
        "force_drain": force_drain or None,
        "require_snapshot": require_snapshot or None,
        "new_volume": new_volume or None,
        "client_secret": client_secret,
        "delete_emptydir_data": False if keep_emptydir_data else None,
        "dry_run": True,
    }
    if all_failed or _names_only_a_node(node, user_cluster, input_text):
        run_command(
            _start_fleet(input_text, fields, watch=True, as_json=as_json), on_interrupt=FLEET_INTERRUPTED
        )
    else:
        run_command(
            _start_one(input_text, fields, watch=True, as_json=as_json),
            on_interrupt="stopped waiting; a plan changes nothing",
        )


@options.with_temporal_options
def start(
    *,
    user_cluster: options.UserCluster = None,
    stateful_set: options.StatefulSet = None,
    replica: options.Replica = None,
    incident: Incident = None,
    requested_by: options.RequestedBy = None,
    reason: Reason = None,
    node: OnNode = None,
    all_failed: AllFailed = False,
    at_once: AtOnce = None,
    require_approval: RequireApproval = False,
    join_as: options.JoinAs = None,
    pdb: options.Pdb = None,
    drain: options.Drain = None,
    keep_emptydir_data: KeepEmptydirData = False,
    force_drain: ForceDrain = False,
    require_snapshot: RequireSnapshot = False,
    new_volume: NewVolume = False,
    client_secret: ClientSecret = None,
    input_text: Input = None,
    watch: Watch = False,
    as_json: options.AsJson = False,
) -> None:
    """Replace a failed etcd member.

    With --all-failed, or with --node but no --user-cluster, every failed member
    of the admin cluster or of that node is replaced.

    Refused, with exit code 3, if a replacement of this user cluster is already running.

    Exit codes with --watch: 0 replaced, 2 bad input, 3 refused or declined,
    4 rolled back, 5 cancelled, 6 left incomplete or interrupted.
    """
    fields = {
        "user_cluster": user_cluster,
        "stateful_set": stateful_set,
        "failed_replica": replica,
        "incident": incident,
        "requested_by": requested_by,
        "reason": reason,
        "node": node,
        "at_once": at_once,
        "require_approval": require_approval or None,
        "join_as": join_as,
        "pod_disruption_budget": pdb,
        "drain": drain,
        "force_drain": force_drain or None,
        "require_snapshot": require_snapshot or None,
        "new_volume": new_volume or None,
        "client_secret": client_secret,
        "delete_emptydir_data": False if keep_emptydir_data else None,
    }
    if all_failed or _names_only_a_node(node, user_cluster, input_text):
        run_command(
            _start_fleet(input_text, fields, watch=watch, as_json=as_json), on_interrupt=FLEET_INTERRUPTED
        )
    else:
        run_command(
            _start_one(input_text, fields, watch=watch, as_json=as_json),
            on_interrupt="stopped watching; a replacement that has started continues",
        )


def _names_only_a_node(node: Text, user_cluster: Text, input_text: Text) -> bool:
    """Whether the options select every failed member of a node. `--input` is assumed to name a user cluster."""
    return bool(node) and user_cluster is None and input_text is None


async def _start_one(input_text: Text, fields: dict[str, Any], *, watch: bool, as_json: bool) -> int:
    """Start the workflow for one member; with `watch`, follow it and return the exit code of its outcome."""
    request, settings = requests.request_of(input_text, fields), connection.settings()
    wanted_id = replacements.workflow_id(request, settings.admin_cluster)
    async with connection.connect() as client:
        run = await replacements.start(client, request, settings.task_queue, wanted_id=wanted_id)
        await retry_during_outage(run, lambda: connection.warn_without_worker(client, settings.task_queue))
        if "dry_run" in fields:  # the command is `plan`
            return await _wait_for_plan(run, as_json=as_json)
        if watch:
            narrator = Narrator(Console(stderr=as_json, highlight=False))
            narrator.say(f"started {run.id} (run {run.run_id})")
            return await follow_to_exit_code(run, narrator, as_json=as_json)
    print_started(run, as_json=as_json)
    return Exit.OK


async def _wait_for_plan(run: replacements.Handle, *, as_json: bool) -> int:
    """Wait for the end of a dry run, print its plan, and return the exit code."""
    ending = await retry_during_outage(run, lambda: replacements.ending(run))
    if as_json:
        json_output.print_json(json_output.ended_run(run.id, run.run_id, ending))
    else:
        console = Console(highlight=False)
        print_ending(console, ending)
        if ending.outcome is Outcome.PLANNED:
            plan = ending.result.plan if ending.result else None
            print_next_start(console, plan.checks if plan else ())
    return report_ending(ending)


async def _start_fleet(input_text: Text, fields: dict[str, Any], *, watch: bool, as_json: bool) -> int:
    """Start the workflow for all failed members; with `watch` or for a plan, return the exit code of its outcome."""
    request = requests.fleet_request_of(input_text, fields)
    task_queue = connection.task_queue()
    async with connection.connect() as client:
        run = await _start_fleet_workflow(client, request, task_queue)
        await retry_during_outage(run, lambda: connection.warn_without_worker(client, task_queue))
        if request.dry_run:
            return await _wait_for_fleet_plan(run, as_json=as_json)
        if watch:
            return await _follow_fleet(run, Console(stderr=as_json, highlight=False), as_json=as_json)
    print_fleet_started(run.id, as_json=as_json)
    return Exit.OK


def _fleet_workflow_id(request: FailedReplicasRequest) -> str:
    """A fixed id for each node and for `--all-failed`, so that neither runs twice at once; a plan's id is unique."""
    prefix = prefix_of(ID_PREFIX, connection.settings().admin_cluster)
    if request.dry_run:
        return f"{prefix}plan.{datetime.now(UTC):%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"
    return f"{prefix}node.{request.node}" if request.node else f"{prefix}all"


async def _start_fleet_workflow(client: Client, request: FailedReplicasRequest, task_queue: str) -> FleetRun:
    wanted = _fleet_workflow_id(request)
    try:
        await client.start_workflow(
            WORKFLOW_TYPE,
            request.model_dump(mode="json", exclude_unset=True),
            id=wanted,
            task_queue=task_queue,
            id_conflict_policy=WorkflowIDConflictPolicy.FAIL,
            static_summary=f"replace every failed etcd replica {request.where}",
        )
    except WorkflowAlreadyStartedError:
        raise CliError(
            f"{wanted} is already running; follow it with: replace-etcd watch {wanted}", Exit.REFUSED
        ) from None
    # Without a run id: the workflow continues as a new run when its history grows long.
    return client.get_workflow_handle(wanted, result_type=FailedReplicasResult)


async def _follow_fleet(run: FleetRun, console: Console, *, as_json: bool) -> int:
    """Follow the run, printing each replica when its replacement ends; return the exit code."""
    narrator = Narrator(console)
    narrator.say(f"started {run.id}")
    with ProgressView(narrator, workflow_id=run.id) as view:
        ending = await follow(run, view)
    if as_json:
        json_output.print_json(json_output.ended_fleet_run(run.id, ending, await _fleet_result(run)))
    else:
        print_ending(console, ending)
    return report_ending(ending)


async def _wait_for_fleet_plan(run: FleetRun, *, as_json: bool) -> int:
    """Wait for the end of a dry run, print the plan's result for each replica, and return the exit code."""
    ending = await retry_during_outage(run, lambda: replacements.ending(run))
    if as_json:
        json_output.print_json(json_output.ended_fleet_run(run.id, ending, await _fleet_result(run)))
        return report_ending(ending)
    console = Console(highlight=False)
    if (result := await _fleet_result(run)) and result.replicas:
        print_failed_replicas(console, result.replicas)
    print_ending(console, ending)
    if ending.outcome is Outcome.PLANNED:
        print_next_start(console)
    return report_ending(ending)


async def _fleet_result(run: FleetRun) -> FailedReplicasResult | None:
    """The run's result, which a failed run carries in its error's details; None if the error has no details."""
    try:
        return await run.result()
    except WorkflowFailureError as error:
        details = error.cause.details if isinstance(error.cause, ApplicationError) else ()
        return FailedReplicasResult.model_validate(details[0]) if details else None

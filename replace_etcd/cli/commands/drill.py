"""`replace-etcd drill`: shows on a healthy etcd whether a replacement would work."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated

import typer
from temporalio.service import RPCError

from replace_etcd.cli import connection, options, requests
from replace_etcd.cli.commands.start import ClientSecret, Incident, Verbose
from replace_etcd.cli.console import new_console
from replace_etcd.cli.exits import Exit, async_command
from replace_etcd.cli.options import Text
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.drill import print_drill
from replace_etcd.models.drill import DrillOutcome, DrillRequest
from replace_etcd.temporal import drills


@dataclass(frozen=True)
class DrillOptions:
    """The options of `drill`, with the names of the request's fields."""

    user_cluster: options.UserCluster = None
    stateful_set: Annotated[
        Text, "StatefulSet that runs etcd. Default: that of --replica, or the only one.", "NAME"
    ] = None
    failed_replica: Annotated[
        Text,
        typer.Option(
            "--replica", metavar="NAME-N", help="Pod of the member to drill.", show_default="every member"
        ),
    ] = None
    procedure: Annotated[
        options.ProcedureName | None, "Procedure to drill. Default: the one that start would choose."
    ] = None
    join_as: Annotated[options.JoinAsName | None, "As for start."] = None
    pod_disruption_budget: options.Pdb = None
    drain: options.Drain = None
    delete_emptydir_data: Annotated[bool, "As for start; the drill evicts no pod."] = False
    force_drain: Annotated[bool, "As for start; the drill evicts no pod."] = False
    require_snapshot: Annotated[bool, "Fail if no snapshot can be stored."] = False
    client_secret: ClientSecret = None
    incident: Incident = None
    requested_by: options.RequestedBy = None
    reason: Annotated[Text, "Reason for the drill, for the audit."] = None
    input_text: Annotated[
        Text,
        typer.Option(
            "--input",
            metavar="JSON|@FILE",
            help="The whole request as a JSON object; other options take precedence.",
        ),
    ] = None


@options.with_temporal_options
@async_command("interrupted; the drill ends, and its Pods are deleted")
async def drill(*, given: DrillOptions, verbose: Verbose = False, as_json: options.AsJson = False) -> int:
    """Try on a healthy etcd all that a replacement does before it stops a pod.

    Runs every check for each member, sends each edit as a dry run, starts our Pods
    on the member's node, and takes one snapshot, which is deleted again. No member
    is stopped or changed. Exit codes: 0 passed, 1 no shared worker, 2 bad input,
    3 a replacement would meet an obstacle, or a real run has interrupted the drill.
    """
    fields = {"requested_by": options.login_name(), **requests.read_input(given.input_text)}
    fields |= requests.fields_of(given, without=("input_text",))
    if "failed_replica" in fields:
        fields["replica"] = fields.pop("failed_replica")
    request = requests.validated(DrillRequest, fields)
    task_queue = connection.task_queue()
    async with connection.connect() as client:
        await connection.require_worker(client, task_queue)
        await connection.require_same_cluster(client, request.user_cluster)
        run = await drills.start(client, request, task_queue, connection.settings().admin_cluster)
        try:
            async with connection.deleted_unless_taken(client, run, task_queue, "drill"):
                result = await connection.wait_for_run(client, run, lambda: drills.result_of(run))
        except asyncio.CancelledError:
            with suppress(RPCError):  # the run has just ended, or was deleted
                await run.cancel()
            raise
    if as_json:
        json_output.print_json({"workflow_id": run.id, **result.model_dump(mode="json")})
    else:
        print_drill(new_console(), result, verbose=verbose)
    return Exit.OK if result.outcome is DrillOutcome.PASSED else Exit.REFUSED

"""`replace-etcd discover`: asks a worker for the etcd StatefulSets that it is permitted to read."""

from __future__ import annotations

from replace_etcd.cli import connection, options, requests
from replace_etcd.cli.exits import Exit, async_command, print_message
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.etcd_clusters import print_discovery
from replace_etcd.models.discovery import ID_PREFIX, WORKFLOW_TYPE, Discovery, DiscoveryRequest


@options.with_temporal_options
@async_command()
async def discover(*, user_cluster: options.UserCluster = None, as_json: options.AsJson = False) -> int:
    """List the etcd StatefulSets that the worker may read, and whether their members can be replaced.

    Each row names the recognised product, and how a new member joins: it has to be
    added, it adds itself at start-up, or an operator adds it. Changes nothing.
    Exit codes: 0 listed; 1 no worker; 3 the worker is not permitted to read any.
    """
    request = requests.validated(DiscoveryRequest, {"user_cluster": user_cluster})
    summary = f"look for etcd in {user_cluster or 'the admin cluster'}"
    task_queue, found = await connection.ask_any_worker(
        WORKFLOW_TYPE, request, Discovery, id_prefix=ID_PREFIX, summary=summary
    )
    if as_json:
        json_output.print_json({"task_queue": task_queue, **found.model_dump(mode="json")})
    else:
        print_discovery(found)
    for note in found.not_seen:
        print_message(note)
    return Exit.REFUSED if found.not_seen and not found.etcds else Exit.OK

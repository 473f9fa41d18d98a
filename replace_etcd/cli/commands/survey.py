"""`replace-etcd discover` and `survey`: ask a worker for the etcd clusters, and for the health of their members."""

from typing import Annotated

from replace_etcd.cli import connection, options, requests
from replace_etcd.cli.exits import Exit, async_command, print_message
from replace_etcd.cli.options import Text
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.etcd_clusters import print_discovery, print_survey
from replace_etcd.models.discovery import Discovery, DiscoveryRequest
from replace_etcd.models.survey import Survey, SurveyRequest


@options.with_temporal_options
@async_command()
async def discover(*, user_cluster: options.UserCluster = None, as_json: options.AsJson = False) -> int:
    """List the etcd StatefulSets that the worker may read, and whether their members can be replaced.

    Each row names the recognised product, and how a new member joins: it has to be
    added, it adds itself at start-up, or an operator adds it. Changes nothing.
    Exit codes: 0 listed; 1 no worker; 3 the worker is not permitted to read any.
    """
    request = requests.validated(DiscoveryRequest, {"user_cluster": user_cluster})
    summary = f"look for etcd in {user_cluster or 'the cluster'}"
    found = await connection.ask_any_worker(request, Discovery, summary)
    if as_json:
        json_output.print_json({"task_queue": connection.task_queue(), **found.model_dump(mode="json")})
    else:
        print_discovery(found)
    for note in found.not_seen:
        print_message(note)
    return Exit.REFUSED if found.not_seen and not found.etcds else Exit.OK


@options.with_temporal_options
@async_command()
async def survey(
    *,
    user_cluster: options.UserCluster = None,
    node: Annotated[Text, "Only etcd clusters with a member on this node."] = None,
    failed: Annotated[bool, "Only etcd clusters that are not healthy."] = False,
    wide: Annotated[bool, "Show every member with its node."] = False,
    as_json: options.AsJson = False,
) -> int:
    """List every etcd cluster with its members' health, and whether a replacement is possible; changes nothing.

    The clusters most at risk come first. --node with --failed selects the clusters
    whose member on that node is not healthy. Only `plan` runs every check.
    Exit codes: 0 listed; 1 no worker; 3 the worker is not permitted to read any.
    """
    request = requests.validated(
        SurveyRequest, {"user_cluster": user_cluster, "node": node, "failed": failed}
    )
    summary = f"health of etcd in {user_cluster or 'the cluster'}"
    found = await connection.ask_any_worker(request, Survey, summary)
    if as_json:
        json_output.print_json({"task_queue": connection.task_queue(), **found.model_dump(mode="json")})
    else:
        print_survey(found, wide=wide)
    for note in found.not_seen:
        print_message(note)
    return Exit.REFUSED if found.not_seen and not found.seen else Exit.OK

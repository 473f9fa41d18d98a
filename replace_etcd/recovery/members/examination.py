"""Reads what the plan of an addition needs: etcd's member list, the nodes, and the start scripts of etcd's image.

Nothing is changed here, and `plan.py` judges what was read.
"""

from dataclasses import replace

from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.kubernetes.cluster import NODE
from replace_etcd.kubernetes.objects import Node
from replace_etcd.kubernetes.shapes.known_shapes import has_start_scripts
from replace_etcd.models import changed
from replace_etcd.models.errors import Forbidden
from replace_etcd.models.plan import Check, Judged
from replace_etcd.models.recovery import Addition, RecoveryRequest, RecoveryTarget
from replace_etcd.observation.access import ReachedBy
from replace_etcd.observation.files import NotRead, read_entrypoint
from replace_etcd.observation.value import Observation
from replace_etcd.recovery.members.plan import (
    addition_of,
    addition_to,
    check_learners,
    members_to_schedule,
    remaining_cluster,
)
from replace_etcd.steps.toolbox import Toolbox


async def plan_addition(tools: Toolbox, observed: Observation, request: RecoveryRequest) -> Addition | None:
    """Return the members to add or to hand over, if the others have a quorum and the request asks for no other data."""
    if (cluster := remaining_cluster(observed, request)) is None:
        return None
    listed = await EtcdClient(tools).members_by(ReachedBy.of(cluster.observed), cluster.voters[0])
    return addition_to(cluster, listed, request)


async def examine_learners(
    tools: Toolbox, objects: Observation, target: RecoveryTarget, health: ClusterHealth
) -> Judged[RecoveryTarget]:
    """Check that learners can join the voters, whose answers are in `health`.

    Return the target with what the learners need, and without clients to stop.
    """
    observed = replace(objects.with_answers(health), etcdctl=target.etcdctl)
    nodes = {member.pod: await _read_node(tools, member.node) for member in members_to_schedule(target)}
    target, checks = check_learners(observed, target, health, nodes)
    has_scripts, script_checks = await _has_scripts(tools, observed)
    addition = changed(addition_of(target), skips_scripts=has_scripts)
    return Judged(changed(target, addition=addition, clients=[]), [*checks, *script_checks])


async def _read_node(tools: Toolbox, name: str) -> Node | None:
    """Return the node; None if it cannot be read, and then its taints are not checked."""
    try:
        return await tools.cluster.get(NODE, name)
    except Forbidden:
        return None


async def _has_scripts(tools: Toolbox, observed: Observation) -> Judged[bool]:
    """Return whether the image has start scripts, which a learner has to skip; refuse if that cannot be read.

    Such scripts add or remove members by themselves, but in an addition only the run may add the learner.
    """
    if not has_start_scripts(observed.container):
        return Judged(False, [])
    try:
        return Judged(bool(await read_entrypoint(tools.cluster, observed, observed.statuses)), [])
    except NotRead as error:
        evidence = f"it is not known whether the image has start scripts: {error}"
        remedy = "put the voters' image back into the template"
        return Judged(False, [Check.refuse("scripts of the image", evidence, remedy)])

"""The fifth stage: finds the failed member's *site*, which is its volume, its certificates and its node."""

from dataclasses import dataclass

from replace_etcd.kubernetes.objects import Node
from replace_etcd.kubernetes.pods.utility_pod import utility_name
from replace_etcd.models.errors import ReplacementError
from replace_etcd.observation.surroundings import Surroundings, observe_surroundings
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import CertificateMounts, Judged, ReplicaNode, ReplicaVolume, Unfinished
from replace_etcd.preflight.node import (
    check_alone_on_claim,
    find_node,
    find_volume,
    refuse_missing_claim,
)
from replace_etcd.preflight.node_holders import check_node_holders
from replace_etcd.preflight.pods.placement import check_readiness, check_unseen_node
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.stages.certificates import find_certificates
from replace_etcd.preflight.stages.members import IdentifiedEtcd
from replace_etcd.record.node_holders import Holder, examine_holder, holder_names
from replace_etcd.steps.step import report_progress
from replace_etcd.steps.toolbox import Toolbox


@dataclass(frozen=True)
class Site:
    """The failed pod's volume and node, and the objects around them."""

    around: Surroundings
    volume: ReplicaVolume
    certificates: CertificateMounts
    node: ReplicaNode


async def examine_site(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd, *, is_refused: bool
) -> Judged[Site | None]:
    """Find and check the failed pod's volume and node; None if one of them is not found."""
    report_progress("check node")
    replica = etcd.replica
    try:
        around = await observe_around(
            attempt.tools, etcd.members.observed, replica, etcd.resumption.unfinished
        )
        procedure.must_see(around)
    except ReplacementError as error:
        return Judged(None, [attempt.refusal_for("surroundings", error)])

    volume, checks = find_volume(etcd.manifest, replica, around.claims)
    if volume is None:
        return Judged(None, checks)
    if volume.claim:
        utility = utility_name(attempt.settings, replica)
        checks.append(check_alone_on_claim(etcd.manifest, replica, volume.claim.name, around.pods, utility))
    elif not volume.exists:
        checks.append(
            refuse_missing_claim(
                etcd.manifest, etcd.members, etcd.replaced, etcd.resumption, is_refused=is_refused
            )
        )

    try:
        has_same_mounts = procedure.model.runs_learner_pod and not attempt.request.new_volume
        certificates, verdicts = await find_certificates(
            attempt.tools, etcd.manifest, etcd.members, replica, has_same_mounts=has_same_mounts
        )
    except ReplacementError as error:
        certificates = CertificateMounts()
        verdicts = [attempt.refusal_for("find certificates", error)]
    checks += verdicts

    node, verdicts = await _examine_node(attempt, procedure, etcd, around)
    return Judged(Site(around, volume, certificates, node) if node else None, [*checks, *verdicts])


async def observe_around(
    tools: Toolbox, observed: Observation, replica: str, unfinished: Unfinished
) -> Surroundings:
    """Read the objects around the replica. For an unscheduled pod, take the node from the unfinished record."""
    record = unfinished.record
    last_node = record.node if record and record.replica == replica else ""
    return await observe_surroundings(tools, observed.stateful_set, observed.member(replica), last_node)


async def _examine_node(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd, around: Surroundings
) -> Judged[ReplicaNode | None]:
    replica = etcd.replica
    node, checks = find_node(
        etcd.manifest.pods[replica],
        procedure,
        around,
        etcd.resumption,
        attempt.request.node,
        may_move=etcd.replaced.may_move,
    )
    if node is None:
        return Judged(None, checks)
    if not around.sees_nodes:
        return Judged(
            node, [*checks, *check_unseen_node(node.name, etcd.members.observed.member(replica).logs)]
        )
    node, verdicts = check_readiness(node, around.lease, etcd.members.observed.now)
    checks += verdicts
    try:
        checks += check_node_holders(
            await observe_holders(attempt.tools, [node.found], but=attempt.namespace), etcd.resumption
        )
    except ReplacementError as error:
        checks.append(attempt.refusal_for("check node holders", error))
    return Judged(node, checks)


async def observe_holders(tools: Toolbox, nodes: list[Node], but: str = "") -> list[tuple[Node, Holder]]:
    """Return the replacements that have locked these nodes, except that of the user cluster `but`."""
    locks = [(node, name) for node in nodes for name in holder_names(node) if name != but]
    return [(node, await examine_holder(tools, node, name)) for node, name in locks]

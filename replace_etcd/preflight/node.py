"""Preflight: checks the failed pod's volume and node, and the name of the utility Pod."""

from dataclasses import replace

from replace_etcd.kubernetes.kubectl_commands import delete_pod, kubectl
from replace_etcd.kubernetes.objects import Claim, Node, NotFound, Pod
from replace_etcd.kubernetes.placement.nodes import deleted_node
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.places import has_foreign_cordon
from replace_etcd.kubernetes.pods.rehearsal_pod import rehearsal_pod_name
from replace_etcd.kubernetes.pods.trial_pod import is_trial
from replace_etcd.kubernetes.pods.utility_pod import RUN_LABEL
from replace_etcd.kubernetes.shapes.data_directory import (
    DirectoryUnknown,
    locate_data,
    must_be_of_one_replica,
)
from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.target import UNSEEN
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.preflight.facts import (
    Judged,
    Manifest,
    Members,
    ReplacedMember,
    ReplicaNode,
    ReplicaVolume,
    Resumption,
)
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.storage.claims import remedy_with_new_claim
from replace_etcd.preflight.storage.new_volume import or_move


def find_volume(manifest: Manifest, replica: str, claims: dict[str, Claim]) -> Judged[ReplicaVolume | None]:
    """Find the volume that holds etcd's data and write-ahead log; None if a member cannot be replaced on it.

    If the data's claim is gone, `refuse_missing_claim` has the verdict.
    """
    try:
        location = locate_data(manifest.as_started(replica), manifest.container)
        must_be_of_one_replica(manifest.stateful_set, location)
    except DirectoryUnknown as error:
        remedy = (
            Remedy.of("allow the exec into etcd's pods and the reading of their logs, and plan again")
            .because(
                "a script starts etcd, so only a running etcd or the beginning of its log shows the options"
            )
            .otherwise("replace this member by hand")
        )
        return Judged(None, [Check.refuse("volume", str(error), remedy)])
    except NotFound as error:
        remedy = Remedy.of("replace this member by hand").because(
            "replace-etcd needs the data directory and the write-ahead log on one volume",
            "that volume must be a claim from a volumeClaimTemplate, a hostPath or an emptyDir",
        )
        return Judged(None, [Check.refuse("volume", str(error), remedy)])
    volume = ReplicaVolume(location.data_path, location.log_path, inner_log_path=location.inner_log_path)
    evidence = f"{location.volume}, data directory {location.data_path!r}"
    if not isinstance(location.volume, ClaimedVolume):
        return Judged(replace(volume, pod_volume=location.volume), [Check.ok("volume", evidence)])
    if claim := claims.get(location.volume.name):
        return Judged(replace(volume, claim=claim), [Check.ok("volume", f"claim {evidence}")])
    return Judged(volume, [])


def refuse_missing_claim(
    manifest: Manifest,
    members: Members,
    replaced: ReplacedMember,
    resumption: Resumption,
    *,
    is_refused: bool,
) -> Check:
    """Refuse because the claim that the failed pod mounts for its data does not exist."""
    missing = locate_data(manifest.as_started(replaced.replica), manifest.container).volume
    remedy = remedy_with_new_claim(members, replaced, resumption, Claim(), is_refused=is_refused)
    return Check.refuse("volume", f"there is no claim {missing}", remedy)


def check_alone_on_claim(
    manifest: Manifest, replica: str, claim: str, pods: list[Pod], utility: str
) -> Check:
    """Refuse if a pod other than the failed pod or a Pod of a run mounts the claim."""
    expected = (replica, learner_pod_name(replica), rehearsal_pod_name(replica), utility)
    users = [pod for pod in pods if claim in pod.claim_names and not is_trial(pod)]
    others = [pod.name for pod in users if pod.name not in expected]
    evidence = f"{', '.join(others)} mount {claim}" if others else f"only {replica} mounts {claim}"
    commands = [delete_pod(manifest.namespace, pod) for pod in others if pod not in manifest.pods]
    remedy = Remedy.of("delete those pods first", *commands)
    return Check.require("no other pod on the volume", not others, evidence, remedy)


def find_node(
    pod: Pod,
    procedure: PlannedProcedure,
    around: Surroundings,
    resumption: Resumption,
    requested: str | None,
    *,
    may_move: bool = False,
) -> Judged[ReplicaNode | None]:
    """Find the failed pod's node, which may have been deleted; None if the pod is on no node.

    If the replica `may_move` to a new volume, an unscheduled pod or a cordoned node is no reason to refuse.
    """
    replica = pod.name
    name = around.node_name or (_any_node_of_volumes(around) if may_move else "")
    node = next((node for node in around.nodes if node.name == name), None)
    is_scheduled = bool(pod.node_name)
    # Only a replacement's own cordon explains why a pod is not scheduled on the Ready node of its volume.
    is_explained = resumption.is_half_done or may_move
    if not name or (not is_scheduled and node and node.is_ready and not is_explained):
        said = pod.condition("PodScheduled").message
        evidence = ": ".join(filter(None, [f"pod {replica} is not on any node", said]))
        return Judged(
            None, [Check.refuse("node", evidence, or_move(Remedy.of("make the pod schedulable first")))]
        )
    checks = []
    if requested not in (None, name) and not resumption.is_removed:  # after the removal, the pod may move
        omit = f"omit node from the request, or set it to {name}"
        checks.append(Check.refuse("node", f"{replica} is on {name}, not on {requested}", omit))
    if node is None:
        unseen = Node({"metadata": {"name": name, "uid": UNSEEN}, "spec": {}})
        return Judged(ReplicaNode(deleted_node(name) if around.sees_nodes else unseen), checks)
    # Somebody else's cordon does not hinder a move, except on a dead node that the runbook has to cordon itself.
    if may_move and has_foreign_cordon(node) and (node.is_ready or not procedure.model.cordons_node):
        return Judged(ReplicaNode(node), checks)
    may_be_ours = procedure.model.cordons_node and _is_begun_by_hand(resumption) and not is_scheduled
    found, verdicts = check_cordon(node, may_be_ours=may_be_ours)
    return Judged(found, [*checks, *verdicts])


def _is_begun_by_hand(resumption: Resumption) -> bool:
    """Whether a person has begun the runbook, and no run that continues it has ended.

    Only then may a cordon without our annotation belong to the replacement: a run annotates its own cordon.
    """
    record, target = resumption.unfinished.record, resumption.unfinished.target
    if record is None:
        return resumption.is_half_done
    return record.outcome is None and target is not None and target.cordon_is_ours


def _any_node_of_volumes(around: Surroundings) -> str:
    """Return a node that can use an unscheduled pod's volumes, a Ready node if possible."""
    fitting = [
        node for node in around.nodes if all(volume_fits(each, node) for each in around.volumes.values())
    ]
    return max(fitting, key=lambda node: node.is_ready).name if fitting else ""


def check_cordon(node: Node, *, may_be_ours: bool) -> Judged[ReplicaNode]:
    """Refuse if the node is cordoned, but not by a replacement. A runbook that was begun by hand counts as ours."""
    name = node.name
    is_cordoned = has_foreign_cordon(node)
    if is_cordoned and not may_be_ours:
        sentence = "uncordon the node so that the new member can start there"
        remedy = Remedy.of(sentence, kubectl("", "uncordon", name)).then_start_again()
        return Judged(ReplicaNode(node), [Check.refuse("no cordon", f"{name} is cordoned", or_move(remedy))])
    checks = [Check.ok("no cordon", f"{name} is not cordoned")]
    if is_cordoned:
        evidence = (
            f"{name} is cordoned, as in step 4 of the runbook; it is uncordoned when the new member is added"
        )
        checks.insert(0, Check.warn("no cordon", evidence))
    return Judged(ReplicaNode(node, cordon_is_ours=is_cordoned), checks)


def check_utility_pod(
    namespace: str, name: str, pods: list[Pod], volume: ReplicaVolume, resumption: Resumption
) -> Judged[str | None]:
    """Refuse if a pod has the utility Pod's name. If an unfinished replacement has left that pod, return its UID."""
    pod = next((pod for pod in pods if pod.name == name), None)
    if pod is None:
        return Judged(None, [Check.ok("utility Pod", f"the pod name {name} is available")])
    # The utility Pod of a run with --new-volume mounts no claim.
    is_of_a_run = resumption.unfinished.record and RUN_LABEL in pod.labels
    mounts_claim = volume.claim and volume.claim.name in pod.claim_names
    if resumption.is_half_done and (is_of_a_run or mounts_claim):
        evidence = f"pod {name} was left by an earlier attempt; it will be deleted and recreated"
        return Judged(pod.uid, [Check.warn("utility Pod", evidence)])
    remedy = Remedy.of(f"delete pod {name} first", delete_pod(namespace, name))
    return Judged(None, [Check.refuse("utility Pod", f"pod {name} already exists", remedy)])

"""The effects of a replacement's plan, which `approval.py` compares. No I/O."""

import hashlib
import json
from collections.abc import Iterator
from dataclasses import asdict

from replace_etcd.models.in_words import enumerated
from replace_etcd.models.request import DrainMode
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.runs.approval import Effects

DIGEST_LENGTH = 24


def effects_of(target: ReplacementTarget) -> Effects:
    """Return what the replacement does. No pod's UID counts, because a new pod of a member is the same member."""
    how = "in place" if target.in_place else "by the runbook"
    return Effects(
        purpose=f"replace {enumerated(target.replicas)} {how}",
        clauses=[*_clauses_of(target)],
        harms=[*_harms_of(target)],
        identities=dict(_identities_of(target)),
    )


def digest_of_effects(target: ReplacementTarget) -> str:
    """Return a short hash of the effects and the node's name, which stays the same if the node is deleted."""
    text = json.dumps([target.node, asdict(effects_of(target.without_node))])
    return hashlib.sha256(text.encode()).hexdigest()[:DIGEST_LENGTH]


def _clauses_of(target: ReplacementTarget) -> Iterator[str]:
    yield from (f"remove the member of {each.replica}" for each in target.each_replica if not each.is_removed)
    if target.volume_to_leave:
        yield f"give {target.replica} a new volume instead of {target.volume_to_leave}"
        return
    place = "" if target.data_volume.follows_replica else f" on {target.node}"
    for path in filter(None, (target.data_path, target.log_path)):
        yield f"empty the directory {path} of {target.data_volume}{place}"


def _harms_of(target: ReplacementTarget) -> Iterator[str]:
    for each in target.each_replica:
        if not each.keeps_old_data:
            yield f"delete the old data of {each.replica} before its new member votes"
    if target.moves_on_request:
        yield f"move {target.replica} even if it answers"
    if not target.join_as_learner:
        yield "let the new member vote before it has the data"
    if target.service_to_widen:
        yield f"publish the addresses of unready pods in Service {target.service_to_widen}"
    if not target.in_place:
        yield f"cordon {target.node}"
    if target.drain_mode == DrainMode.NODE:
        yield f"drain {target.node}"
    if target.edit_policy.allows_edits:
        yield f"change PodDisruptionBudget {target.pdb}"


def _identities_of(target: ReplacementTarget) -> Iterator[tuple[str, str]]:
    yield f"somebody has created StatefulSet {target.stateful_set} again", target.stateful_set_uid
    yield "somebody has changed the pod template", target.template_digest
    yield f"somebody has created claim {target.claim} again", target.claim_uid
    if not (target.in_place and target.data_volume.follows_replica) and target.node_uid != UNSEEN:
        yield f"somebody has created node {target.node} again", target.node_uid
    for each in target.each_replica:
        yield f"{each.replica} has another member now", each.member_id

"""The plan of a replacement: the checks, the pinned objects, the actions."""

import time
from datetime import UTC, datetime, timedelta
from typing import Any

from replace_etcd.kubernetes.edits.stateful_set import ON_DELETE
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME
from replace_etcd.kubernetes.pods.wipe import old_data_on_volume
from replace_etcd.kubernetes.shapes.flag_in_config_map import needs_copy
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.plan import Check, Plan, ReplacementTarget, Verdict
from replace_etcd.models.request import DrainMode, PdbMode, ReplacementRequest
from replace_etcd.preflight.credentials.certificates import needed_for
from replace_etcd.preflight.etcd import check_etcd, check_survivors
from replace_etcd.preflight.members.resume import original_flag
from replace_etcd.preflight.objects import check_objects
from replace_etcd.preflight.pods.utility_image import utility_image_fields
from replace_etcd.preflight.state import (
    PreflightCheck,
    PreflightState,
    run_check,
)
from replace_etcd.step import report_progress

TRIES = 8  # with their pauses about 45 s, in which an API server restarts
FATAL = (check_objects, check_etcd, check_survivors)


async def run_checks(state: PreflightState, *parts: PreflightCheck) -> None:
    """Run the checks in turn; stop after an error in one of `FATAL`, because later checks need what it finds."""
    for part in parts:
        report_progress(part.__name__.replace("_", " "))
        await run_check(state, part, fatal=part in FATAL)
        if not state.findings.may_go_on:
            return


def target_of(state: PreflightState) -> ReplacementTarget:
    """Return every identity that the replacement may touch, as the checks have found it."""
    request = state.request
    member, node = state.failed_member, state.node
    version = state.statuses[state.survivors[0].pod].version
    earlier = state.record.target if state.record and state.record.target else None
    strategy = state.stateful_set["spec"]["updateStrategy"]
    removed_id = earlier.member_id if earlier and state.is_removed else member.id
    if state.resume and state.resume.new_member_id == removed_id:
        removed_id = ""  # a member is not the new one and the removed one at once
    return ReplacementTarget(
        user_cluster=request.user_cluster,
        replica=state.replica,
        ordinal=int(state.replica.rpartition("-")[2]),
        voters=state.voters,
        member_id=removed_id,
        member_name=member.name or state.replica,
        peer_urls=member.peer_urls,
        client_urls=member.client_urls,
        etcd_version=version,
        join_as_learner=state.joins_as_learner(version),
        joins_by_itself=state.joins_by_itself,
        is_reconciled=state.is_reconciled,
        survivors=state.survivors,
        service_to_widen=state.service_to_widen or (earlier.service_to_widen if earlier else ""),
        stateful_set_uid=state.stateful_set["metadata"]["uid"],
        container=state.container,
        etcdctl=state.etcdctl,
        flag=original_flag(state),
        update_strategy=earlier.update_strategy if earlier and strategy == ON_DELETE else strategy,
        template_digest=template_digest(state.stateful_set, state.flag),
        pod_uid=state.pods[state.replica]["metadata"]["uid"],
        claim=state.claim["metadata"]["name"],
        claim_uid=state.claim["metadata"]["uid"],
        claim_is_exclusive="ReadWriteOncePod" in state.claim["spec"]["accessModes"],
        certificates_secret=state.certificates_secret,
        certificate_volumes=state.certificate_volumes,
        unread_certificates=state.unread_certificates,
        certificates_needed_for=needed_for(state.request) if state.unread_certificates else timedelta(0),
        client_secret=state.client_secret,
        client_password_key=state.client_password_key,
        client_endpoint=state.client_endpoint,
        data_path=state.data_path,
        log_path=state.log_path,
        node=node["metadata"]["name"],
        node_uid=node["metadata"]["uid"],
        node_hostname=(node["metadata"].get("labels") or {}).get(HOSTNAME, ""),
        tolerations=state.pods[state.replica]["spec"].get("tolerations") or [],
        pull_secrets=state.pods[state.replica]["spec"].get("imagePullSecrets") or [],
        **utility_image_fields(state),
        database_bytes=max(state.statuses[survivor.pod].db_size for survivor in state.survivors),
        node_ready=state.node_ready,
        volume_can_move=state.volume_can_move,
        volume_to_leave=state.volume_to_leave,
        # A survivor's: no drain comes there, because it would evict the survivor.
        utility_node=state.pods[state.survivors[0].pod]["spec"]["nodeName"] if state.volume_to_leave else "",
        pdb=state.pdb_name,
        pdb_uid=state.pdb["metadata"]["uid"] if state.pdb else None,
        pdb_mode=(PdbMode.KEEP if state.is_reconciled else request.pod_disruption_budget).value,
        drain_mode=(DrainMode.NODE if state.drains_node else DrainMode.REPLICA).value,
        node_lease=state.node_lease,
        cordon_is_ours=state.cordon_is_ours,
        stray_utility_uid=state.stray_utility_uid,
        is_removed=state.is_removed,
        added_member_id=state.added_member_id,
        follows_earlier_removal=state.follows_earlier_removal,
        keeps_old_data=state.keeps_old_data,
        is_proved_wrong=state.is_proved_wrong,
    )


def plan_of(state: PreflightState, target: ReplacementTarget | None) -> Plan:
    """Return the plan; without pins the replacement is refused."""
    silent_since = state.asked_in_vain_at
    for_steps = _for_steps(target) if target else {}
    unset = {name: ReplacementTarget.model_fields[name].default for name in for_steps}
    return Plan(
        diagnosis=state.diagnosis,
        checks=state.findings.checks,
        actions=_actions(state.request, target) if target else [],
        drained=state.drained,
        target=target.model_copy(update=unset) if target else None,
        for_steps=for_steps,
        members=state.members,
        resume=state.resume,
        silent_seconds=time.monotonic() - silent_since if silent_since else 0.0,
        made_at=datetime.now(UTC),
    )


def _for_steps(target: ReplacementTarget) -> dict[str, Any]:
    """Return what is no change of the cluster if it differs after an approval, or after an upgrade of the worker."""
    names = {"pod_fields", "image_user", "resources", "database_bytes"}
    # With another image than the vendor's, 0.2.0 has pinned the security contexts, and its approvals include them.
    return target.model_dump(include=names if target.utility_image else {*names, "security_contexts"})


def _actions(request: ReplacementRequest, target: ReplacementTarget) -> list[str]:
    """Return what will be done to which object, in the order of the steps."""
    if target.volume_to_leave:
        return _actions_with_new_volume(target)
    directories = " and ".join(path for path in (target.data_path, target.log_path) if path)
    emptying = f"empty etcd's directory ({directories}) on {target.claim}"
    if target.keeps_old_data:
        emptying = f"move the contents of etcd's directory ({directories}) to {old_data_on_volume(target)}"
    actions = [
        *([] if target.is_reconciled else _editing(target)),
        f"cordon node {target.node}",
        f"create the utility Pod on {target.node}, with the volume {target.claim}",
        *_evicting(request, target),
        f"drain the rest of {target.node}" if target.drain_mode == DrainMode.NODE else "",
        f"remove member {target.member_id} ({target.member_name}); from here on nothing can be rolled back",
        f"{emptying}, then delete the utility Pod",
        *_joining(target),
        *(["verify the result"] if target.is_reconciled else _restoring(target)),
        _deleting_old_data(target) if target.keeps_old_data else "",
    ]
    return [action for action in actions if action]


def _deleting_old_data(target: ReplacementTarget) -> str:
    deleting = f"delete {old_data_on_volume(target)}, once the new member has a vote and is verified"
    if target.claim_is_exclusive:
        return (
            f"{deleting}; the claim is ReadWriteOncePod, so the data stays there if etcd's image has no shell"
        )
    return deleting


def _editing(target: ReplacementTarget) -> list[str]:
    edited = "" if target.joins_by_itself else f"{target.flag.original} -> {target.flag.existing}, "
    widened = f"let Service {target.service_to_widen} name pods that are not Ready, until the end"
    return [
        f"back up PodDisruptionBudget {target.user_cluster}/{target.pdb}",
        f"copy ConfigMap {target.flag.original}, with the flag existing" if needs_copy(target) else "",
        f"patch StatefulSet {target.user_cluster}: {edited}updateStrategy OnDelete",
        widened if target.service_to_widen else "",
    ]


def _evicting(request: ReplacementRequest, target: ReplacementTarget) -> list[str]:
    if target.is_reconciled:
        return [
            f"check that {target.replica} still fails, then delete its pod ({target.pod_uid}) without an eviction:"
            f" PodDisruptionBudget {target.pdb} stays, and refuses every eviction while a member is down"
        ]
    kept = request.pod_disruption_budget is PdbMode.KEEP
    return [
        ""
        if kept
        else f"check that {target.replica} still fails, then delete PodDisruptionBudget {target.pdb}",
        f"evict pod {target.replica} ({target.pod_uid})",
        "create a PodDisruptionBudget with maxUnavailable: 0, until the new member is verified",
    ]


def _restoring(target: ReplacementTarget) -> list[str]:
    strategy = f"restore updateStrategy {target.update_strategy.get('type', '')} unless that restarts a pod"
    return [
        strategy
        if target.joins_by_itself
        else f"restore {target.flag.original}, restart {target.replica}, {strategy}",
        f"restore PodDisruptionBudget {target.user_cluster}/{target.pdb}, verify the result",
    ]


def _actions_with_new_volume(target: ReplacementTarget) -> list[str]:
    """The same where the volume is left on a dead node; once the pod is elsewhere, the plan is made again."""
    namespace = target.user_cluster
    edited = "" if target.joins_by_itself else f"{target.flag.original} -> {target.flag.existing}, "
    edits = [
        f"back up PodDisruptionBudget {namespace}/{target.pdb}, and admit no eviction until the end",
        f"patch StatefulSet {namespace}: {edited}updateStrategy OnDelete",
    ]
    return [
        f"wait until somebody confirms that {target.node} is off",
        *([] if target.is_reconciled else edits),
        f"delete pod {target.replica} by force, unless Kubernetes has done so since {target.node} was deleted"
        if target.node_is_deleted
        else f"cordon node {target.node}, and delete pod {target.replica} ({target.pod_uid}) by force",
        f"take a snapshot through a utility Pod on {target.utility_node}",
        f"remove member {target.member_id} ({target.member_name}); from here on nothing can be rolled back",
        f"set the reclaim policy of PersistentVolume {target.volume_to_leave} to Retain, and keep it",
        f"delete claim {target.claim} ({target.claim_uid}): {target.replica} starts on another node, with a new volume",
        f"add {target.replica} there as a new member, and restore everything else",
    ]


def _joining(target: ReplacementTarget) -> list[str]:
    if target.joins_by_itself:
        return [
            f"uncordon {target.node}",
            f"wait until the image of {target.replica} has added it as a new member",
        ]
    kind = "learner, promoted when in sync" if target.join_as_learner else "voter"
    return [f"add {target.member_name} as a {kind}", f"uncordon {target.node}"]


def summary(checks: list[Check]) -> str:
    """Count the verdicts."""
    counts = {verdict: sum(check.verdict is verdict for check in checks) for verdict in Verdict}
    return ", ".join(f"{count} {verdict.value}" for verdict, count in counts.items() if count)

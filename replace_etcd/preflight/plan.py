"""Runs the preflight checks, and builds the target and the plan from what they found."""

import time
from datetime import UTC, datetime, timedelta
from typing import Any

from replace_etcd.kubernetes.placement.scheduling import HOSTNAME, labels_of
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.plan import Plan
from replace_etcd.models.request import DrainMode
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.preflight.actions import actions_of
from replace_etcd.preflight.credentials.certificates import required_validity
from replace_etcd.preflight.etcd import check_etcd
from replace_etcd.preflight.members.resume import original_flag
from replace_etcd.preflight.members.survivors import check_survivors
from replace_etcd.preflight.stages import check_objects
from replace_etcd.preflight.state import PreflightCheck, PreflightState, run_check
from replace_etcd.step import report_progress

TRIES = 8  # about 45 s including the pauses, enough for an API server to restart
FATAL = (check_objects, check_etcd, check_survivors)


async def run_checks(state: PreflightState, *parts: PreflightCheck) -> None:
    """Run the checks in order. Stop after an error in a `FATAL` check, because later checks need its results."""
    for part in parts:
        report_progress(part.__name__.replace("_", " "))
        await run_check(state, part, fatal=part in FATAL)
        if not state.findings.may_go_on:
            return


def target_of(state: PreflightState) -> ReplacementTarget:
    """Build the target, the objects that the replacement may touch, from what the checks have found."""
    request, member, node, earlier = state.request, state.failed_member, state.node, state.begun
    version = state.statuses[state.survivors[0].pod].version
    strategy = state.stateful_set["spec"]["updateStrategy"]
    own = state.begun_for(state.replica) if state.in_place else earlier
    removed_id = own.member_id if own and state.is_removed else member.id
    if state.resume and state.resume.new_member_id == removed_id:
        removed_id = ""  # the new member cannot also be the removed member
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
        **_volume_fields(state),
        certificates_secret=state.certificates_secret,
        certificate_volumes=state.certificate_volumes,
        unread_certificates=state.unread_certificates,
        certificates_needed_for=required_validity(request) if state.unread_certificates else timedelta(0),
        client_secret=state.client_secret,
        client_password_key=state.client_password_key,
        client_endpoint=state.client_endpoint,
        data_path=state.data_path,
        log_path=state.log_path,
        removal_marker=state.removal_marker,
        member_id_file=state.member_id_file,
        node=node["metadata"]["name"],
        node_uid=node["metadata"]["uid"],
        node_hostname=labels_of(node).get(HOSTNAME, ""),
        tolerations=state.pods[state.replica]["spec"].get("tolerations") or [],
        pull_secrets=state.pods[state.replica]["spec"].get("imagePullSecrets") or [],
        **state.utility_image_fields,
        database_bytes=max(state.statuses[survivor.pod].db_size for survivor in state.survivors),
        node_ready=state.node_ready,
        volume_can_move=state.volume_can_move,
        volume_to_leave=state.volume_to_leave,
        # A survivor's node is never drained, because a drain would evict the survivor.
        utility_node=state.pods[state.survivors[0].pod]["spec"]["nodeName"] if state.volume_to_leave else "",
        pdb=state.pdb_name,
        pdb_uid=state.pdb["metadata"]["uid"] if state.pdb else None,
        pdb_mode=state.edit_policy.pdb_mode(request.pod_disruption_budget).value,
        drain_mode=(DrainMode.NODE if state.drains_node else DrainMode.REPLICA).value,
        node_lease=state.node_lease,
        cordon_is_ours=state.cordon_is_ours,
        stray_utility_uid=state.stray_utility_uid,
        is_removed=state.is_removed,
        added_member_id=state.added_member_id,
        follows_earlier_removal=state.follows_earlier_removal,
        keeps_old_data=state.keeps_old_data,
        is_proved_wrong=state.is_proved_wrong,
        source=state.source,
        in_place=state.in_place,
        other_members=state.other_members,
        has_start_scripts=state.has_start_scripts,
        member_labels=labels_of(state.stateful_set["spec"]["template"]) if state.in_place else {},
        shares_node=not state.in_place
        and any(pod["spec"].get("nodeName") == node["metadata"]["name"] for pod in state.surviving.values()),
    )


def _volume_fields(state: PreflightState) -> dict[str, Any]:
    if state.pod_volume:
        return {"claim": "", "claim_uid": "", "pod_volume": state.pod_volume}
    return {
        "claim": state.claim["metadata"]["name"],
        "claim_uid": state.claim["metadata"]["uid"],
        "claim_is_exclusive": "ReadWriteOncePod" in state.claim["spec"]["accessModes"],
    }


def plan_of(state: PreflightState, target: ReplacementTarget | None) -> Plan:
    """Build the plan from the results of the checks. A plan without a target means that the replacement is refused."""
    silent_since = state.asked_in_vain_at
    for_steps = _for_steps(target) if target else {}
    unset = {name: ReplacementTarget.model_fields[name].default for name in for_steps}
    return Plan(
        diagnosis=state.diagnosis,
        checks=state.findings.checks,
        actions=_actions(state, target) if target else [],
        drained=state.drained,
        free_volumes=state.free_volumes,
        target=target.model_copy(update=unset) if target else None,
        for_steps=for_steps,
        members=state.members,
        resume=state.resume,
        silent_seconds=time.monotonic() - silent_since if silent_since else 0.0,
        made_at=datetime.now(UTC),
    )


def _actions(state: PreflightState, target: ReplacementTarget) -> list[str]:
    backup = state.record.backup if state.record else None
    return actions_of(
        state.request,
        target,
        takes_snapshot=state.tools.settings.snapshot_dir is not None,
        has_backup=backup is not None and backup.manifest is not None,
    )


def _for_steps(target: ReplacementTarget) -> dict[str, Any]:
    """Return the target's fields that may change after an approval or a worker upgrade without voiding the approval."""
    names = {
        "pod_fields",
        "image_user",
        "resources",
        "database_bytes",
        "pod_labels",
        "member_labels",
        "shares_node",
    }
    # With an image other than the vendor's, the approvals of release 0.2.0 include the security contexts.
    return target.model_dump(include=names if target.utility_image else {*names, "security_contexts"})

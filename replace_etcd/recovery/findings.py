"""Decides from the examined data whether a restore is the least that helps, and what it may lose. No I/O."""

from collections.abc import Collection

from replace_etcd.diagnosis.membership import way_to_scale_back
from replace_etcd.diagnosis.next_action import OUTLAST_A_RESTORE
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.etcd_diagnosis import ActionKind, Cure, EtcdDiagnosis, NextAction, Problem
from replace_etcd.models.plan import Findings
from replace_etcd.models.recovery import (
    THE_FILE,
    Action,
    Candidate,
    Loss,
    Reading,
    RecoveryRequest,
    RecoveryTarget,
)
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import Observation
from replace_etcd.recovery import choice

NEEDED = "need for a restore"
UNDO_LOSES = "everything written since the recovery is set aside, and the quorum is lost again"


def check_next_action(
    findings: Findings, request: RecoveryRequest, observed: Observation, diagnosis: EtcdDiagnosis
) -> None:
    """Refuse what needs no look at the volumes. While a quorum serves, only they show whether it was wiped."""
    advice = diagnosis.next.way_out if diagnosis.next else ""
    lasting = [member for member in diagnosis.failed if member.cause in OUTLAST_A_RESTORE]
    is_healthy = diagnosis.cure is Cure.NONE_NEEDED
    if observed.claims_without_replica and not observed.has_majority:
        findings.refuse(NEEDED, *way_to_scale_back(observed))
    elif request.action is Action.DELETE_OLD_DATA:
        way_out = "keep the old data until every member is healthy"
        findings.judge("health", is_healthy, diagnosis.summary, way_out)
    elif request.action is Action.UNDO:
        findings.warn("lost writes", UNDO_LOSES)
    elif diagnosis.cure is Cure.UNKNOWN:
        findings.refuse(NEEDED, "it is not certain that the quorum is lost", advice)
    elif is_healthy and not request.from_snapshot:
        findings.refuse(NEEDED, f"etcd still has a quorum. {diagnosis.summary}", "nothing is to be recovered")
    elif diagnosis.problem in (Problem.EXPIRED_CERTIFICATE, Problem.NEVER_FORMED):
        findings.refuse(NEEDED, diagnosis.summary, advice)
    elif lasting and len(observed.members) - len(lasting) < observed.quorum:
        findings.refuse("start of the members", "; ".join(map(str, lasting)), advice)
    elif lasting:
        findings.warn("start of the members", "; ".join(map(str, lasting)), lasting[0].way_out or "")


def differs_from(target: RecoveryTarget, request: RecoveryRequest) -> bool:
    """Whether the request asks for something other than the continuation of this unfinished recovery."""
    source = target.source.name if target.source else None
    asked = THE_FILE if request.from_snapshot else request.source
    return request.action is not target.action or asked not in (None, source)


def check_need(
    findings: Findings,
    target: RecoveryTarget,
    request: RecoveryRequest,
    unsound: Collection[str],
    action: NextAction | None = None,
) -> None:
    """Refuse if there is nothing to restore, or if less than a restore helps. `action` is for members that serve."""
    source, found = target.source, choice.histories(target.candidates)
    newest = choice.newest_of(found[0]) if len(found) == 1 else None
    serving = [each.name for each in target.candidates if each.reading is Reading.SERVING]
    sound = choice.sound_members(target.candidates, newest, unsound) if newest else []
    seen = "; ".join(map(choice.describe, target.candidates))
    is_named = bool(request.source or request.from_snapshot)
    differ = len(found) > 1 or (action is not None and action.kind is ActionKind.DECIDE)
    if len(found) > 1 and not is_named:
        _ask_for_history(findings, found, serving)
    elif serving and not _replaces_serving(
        target, is_named=is_named and not request.unless_quorum, differ=differ
    ):
        evidence = (
            f"{target.stateful_set} still has a quorum: no data is newer than that of {', '.join(serving)}"
        )
        findings.refuse(NEEDED, evidence, action.way_out if action else "restore nothing")
    elif source is None:
        way_out = "bring a lost node or volume back, or name a snapshot with --from-snapshot FILE"
        exclusive = [each.pod for each in target.members if each.is_exclusive]
        if moving := [pod for pod in exclusive if target.member(pod).lost_node]:
            way_out = f"once its machine is off, delete pod {moving[0]} by force, so that its volume moves; start again"
        remedy = _stop_members(target, exclusive) or way_out
        findings.refuse("source", f"no data can be restored: {seen}", remedy)
    elif len(sound) >= quorum(len(target.members)) and not (serving or is_named):
        evidence = (
            f"the data of {', '.join(sound)} is sound, and these members are a majority: restore nothing"
        )
        way_out = (
            "make their pods run; the diagnosis says what keeps them. If they run and still elect no leader,"
            f" start again with --source {source.name}"
        )
        findings.refuse(NEEDED, evidence, way_out)
    else:
        findings.ok(NEEDED, seen)
        _warn_of_losses(findings, target, serving)


def _replaces_serving(target: RecoveryTarget, *, is_named: bool, differ: bool) -> bool:
    """Members with a quorum give way to a named source, unless that is their own data; or to newer data."""
    if (source := target.source) is None:
        return is_named
    if source.reading is Reading.SERVING:
        return is_named and differ
    return is_named or choice.certain_revision(source) > target.serving_revision


def _ask_for_history(findings: Findings, found: list[list[Candidate]], serving: list[str]) -> None:
    described = map(choice.describe_history, found)
    shown = ". ".join(f"{number}: {text}" for number, text in enumerate(described, start=1))
    pods = [source.name for source in map(choice.newest_of, found) if source]
    way_out = (
        f"decide whose data is right, and start again with {' or '.join(f'--source {pod}' for pod in pods)}"
    )
    if not pods:
        way_out = "name a snapshot with --from-snapshot FILE"
    running = f"; {', '.join(serving)} serve clients now" if serving else ""
    evidence = f"the volumes have {len(found)} histories, and nothing orders them{running}. {shown}"
    findings.refuse("which history", evidence, f"{way_out}; the other data stays on its volumes")


def check_v2_keys(findings: Findings, places: list[str]) -> None:
    """Warn if these places show keys of the v2 API, which live outside the database."""
    if places:
        evidence = (
            f"{', '.join(places)} may have keys of the v2 API; no snapshot carries them, so they are lost"
        )
        findings.warn("v2 keys", evidence, "write them again afterwards; they stay in the old data")


def _stop_members(target: RecoveryTarget, pods: list[str]) -> WayOut | None:
    """Return how to stop the members, unless their data would end with the pods, or a preStop hook would mark it."""
    is_unsafe = (
        target.has_start_scripts or target.keeps_pods or any(each.lost_node for each in target.members)
    )
    if not pods or is_unsafe:
        return None
    stopped = {"replicas": 0, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}
    return WayOut(
        sentence="stop the members and keep their claims, so that their data can be read",
        commands=[
            kubectl_commands.patch(
                target.user_cluster, "statefulset", target.stateful_set, {"spec": stopped}
            ),
            kubectl_commands.kubectl(target.user_cluster, "delete", "pod", *pods, "--ignore-not-found"),
        ],
        afterwards="start again; the recovery starts the members",
    )


def _warn_of_losses(findings: Findings, target: RecoveryTarget, serving: list[str]) -> None:
    if loss := target.loss:
        (findings.ok if loss == Loss() else findings.warn)("lost writes", str(loss))
    for each in choice.histories(target.candidates):
        if loss and each[0].name in loss.set_aside:
            findings.warn("data that is given up", choice.describe_history(each), "--undo returns to it")
    if serving:
        evidence = f"the quorum in {', '.join(serving)} is stopped; a snapshot of its data is saved first"
        findings.warn("running cluster", evidence)
    if unread := [each.pod for each in target.members if each.lost_node and each.needs_volume]:
        evidence = f"the data of {', '.join(unread)} is on a lost node, and may be newer"
        findings.warn("data that was not examined", evidence, "bring the node back if you can")

"""Decides from the examined data whether a restore is the least that helps, and what it may lose. No I/O."""

from collections.abc import Collection

from replace_etcd.diagnosis.membership import way_to_scale_back
from replace_etcd.diagnosis.next_action import OUTLAST_A_RESTORE
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.etcd_diagnosis import ActionKind, Cure, EtcdDiagnosis, NextAction, Problem
from replace_etcd.models.plan import Findings
from replace_etcd.models.recovery import THE_FILE, Action, Candidate, Reading, RecoveryRequest, RecoveryTarget
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import Observation
from replace_etcd.recovery.choice import certain_revision, choose, describe, sound_members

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
        findings.judge(
            "health", is_healthy, diagnosis.summary, "keep the old data until every member is healthy"
        )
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
    source = target.source
    newest = choose([each for each in target.candidates if each.reading is not Reading.FILE])
    serving = [each.name for each in target.candidates if each.reading is Reading.SERVING]
    sound = sound_members(target.candidates, newest, unsound) if newest else []
    seen = "; ".join(map(describe, target.candidates))
    if serving and (source is None or certain_revision(source) <= target.serving_revision):
        evidence = (
            f"{target.stateful_set} still has a quorum: no data is newer than that of {', '.join(serving)}"
        )
        is_decided = action and action.kind is ActionKind.DECIDE and request.source
        stop = _stop_members(target, [each.pod for each in target.members]) if is_decided else None
        findings.refuse(NEEDED, evidence, stop or (action.way_out if action else "restore nothing"))
    elif source is None:
        way_out = "bring a lost node or volume back, or name a snapshot with --from-snapshot FILE"
        exclusive = [each.pod for each in target.members if each.is_exclusive]  # ReadWriteOncePod
        findings.refuse(
            "source", f"no data can be restored: {seen}", _stop_members(target, exclusive) or way_out
        )
    elif len(sound) >= quorum(len(target.members)) and not (serving or request.source):
        evidence = (
            f"the data of {', '.join(sound)} is sound, and these members are a majority: restore nothing"
        )
        way_out = (
            "make their pods run; the diagnosis says what keeps them. If they run and still elect no leader,"
            f" start again with --source {newest.name if newest else 'POD'}"
            + (", and without --from-snapshot" if request.from_snapshot else "")
        )
        findings.refuse(NEEDED, evidence, way_out)
    else:
        findings.ok(NEEDED, seen)
        _warn_of_losses(findings, target, source, serving)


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


def _warn_of_losses(
    findings: Findings, target: RecoveryTarget, source: Candidate, serving: list[str]
) -> None:
    missing = {
        Reading.FILE: "everything written since the snapshot was taken is lost",
        Reading.DATABASE: f"the last writes may be missing, and so are those only in the log of {source.name}",
    }.get(source.reading, f"the last writes may be missing: those that {source.name} had not seen committed")
    findings.warn("lost writes", missing)
    if serving:
        evidence = f"{', '.join(serving)} serve older data, as after a wipe; writes to them are set aside"
        findings.warn("running cluster", evidence)
    if unread := [each.pod for each in target.members if each.lost_node]:
        evidence = f"the data of {', '.join(unread)} is on a lost node, and may be newer"
        findings.warn("data that was not examined", evidence, "bring the node back if you can")
    if not target.revision_bump:
        evidence = "this release of etcd cannot raise the revision, so watchers may miss changes"
        findings.warn(
            "revision",
            evidence,
            "afterwards restart every client that caches data, also outside this cluster",
        )

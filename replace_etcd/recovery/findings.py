"""Decides from the examined data whether a restore is the least that helps, and what it may lose. No I/O."""

from collections.abc import Collection

from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.recovery import THE_FILE, Candidate, Reading, RecoveryRequest, RecoveryTarget
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import Findings
from replace_etcd.recovery.choice import certain_revision, choose, describe, sound_members

NEEDED = "need for a restore"
HAS_QUORUM = "still has a quorum. Replace the failed member instead"


def replace_instead(namespace: str, stateful_set: str) -> WayOut:
    """Return the remedy for a cluster that has a quorum."""
    command = f"replace-etcd start --user-cluster {namespace} --stateful-set {stateful_set}"
    return WayOut(sentence="restore nothing; a replacement loses no write", commands=[command])


def differs_from(target: RecoveryTarget, request: RecoveryRequest) -> bool:
    """Whether the request asks for something other than the continuation of this unfinished recovery."""
    source = target.source.name if target.source else None
    asked = THE_FILE if request.from_snapshot else request.source
    return request.action is not target.action or asked not in (None, source)


def check_need(
    findings: Findings, target: RecoveryTarget, request: RecoveryRequest, unsound: Collection[str]
) -> None:
    """Refuse if there is nothing to restore, or if something less than a restore helps."""
    source, newest = (
        target.source,
        choose([each for each in target.candidates if each.reading is not Reading.FILE]),
    )
    serving = [each.name for each in target.candidates if each.reading is Reading.SERVING]
    sound = sound_members(target.candidates, newest, unsound) if newest else []
    seen = "; ".join(map(describe, target.candidates))
    if serving and (source is None or certain_revision(source) <= target.serving_revision):
        evidence = f"{target.stateful_set} {HAS_QUORUM}: no data is newer than that of {', '.join(serving)}"
        findings.refuse(NEEDED, evidence, replace_instead(target.user_cluster, target.stateful_set))
    elif source is None:
        way_out = "bring a lost node or volume back, or name a snapshot with --from-snapshot FILE"
        findings.refuse("source", f"no data can be restored: {seen}", _release_claims(target) or way_out)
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


def _release_claims(target: RecoveryTarget) -> WayOut | None:
    """Return how to make ReadWriteOncePod claims readable, unless a preStop hook would mark their data for deletion."""
    pods = [each.pod for each in target.members if each.is_exclusive]
    if not pods or target.has_start_scripts or any(each.lost_node for each in target.members):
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

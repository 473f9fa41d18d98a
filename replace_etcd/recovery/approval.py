"""Lists the differences between the approved plan of a recovery and a fresh plan. No I/O.

An approval is valid for one plan, and the cluster may change while the run waits. So the run plans again after the
approval, and refuses if there is a difference. Plans are compared as *clauses*, such as "restart all members at
once".
"""

from collections.abc import Iterator

from replace_etcd.kubernetes.shapes.template_edits import diff_of
from replace_etcd.models.recovery import Procedure, RecoveryTarget
from replace_etcd.models.repair import Repair

PURPOSES = {
    Procedure.RESTORE: "restore the data",
    Procedure.UNDO: "return to the old data",
    Procedure.DELETE_OLD_DATA: "delete the old data",
    Procedure.ADD_MEMBERS: "add members",
    Procedure.START_PODS: "start the pods that are held back",
    Procedure.UPDATE_PEER_URLS: "update peer URLs",
    Procedure.SET_PASSWORD: "set root's password",
    Procedure.FREE_SPACE: "free space in the database",
    Procedure.CHANGE_TEMPLATE: "repair the pods",
}


def differences(approved: RecoveryTarget, now: RecoveryTarget, *, has_begun: bool) -> list[str]:
    """Return one statement for each difference; an empty list if the approval still covers the plan.

    A run that `has_begun` has done a part of its plan, so dropped clauses and newly failed members do not count.
    """
    if now.stateful_set_uid != approved.stateful_set_uid:
        return [f"somebody has created StatefulSet {now.stateful_set} again"]
    if now.procedure is not approved.procedure:
        return [f"the plan would now {PURPOSES[now.procedure]}, and not {PURPOSES[approved.procedure]}"]
    before, after = [*_clauses_of(approved)], [*_clauses_of(now)]
    added = [f"the plan would now {clause}" for clause in after if clause not in before]
    dropped = [f"the plan would no longer {clause}" for clause in before if clause not in after]
    added += _changed_config_maps(approved, now, has_begun=has_begun)
    return added if has_begun else [*added, *dropped, *_failed_since(approved.repair, now.repair)]


def _changed_config_maps(approved: RecoveryTarget, now: RecoveryTarget, *, has_begun: bool) -> list[str]:
    """Return a statement for each changed ConfigMap with etcd's options, unless the run may have edited it."""
    if not (approved.template and now.template):
        return []
    edits = approved.repair.all_edits if approved.repair and has_begun else []
    return [
        f"somebody has changed ConfigMap {name}, which has etcd's options"
        for name, digest in approved.template.config_maps.items()
        if now.template.config_maps.get(name, digest) != digest
        and all(edit.config_map != name for edit in edits)
    ]


def _failed_since(approved: Repair | None, now: Repair | None) -> list[str]:
    """Return a statement for each member that has failed since the approval of a restart of all members at once.

    The clauses of such a restart name no member, but the restart relies on the return of every member.
    """
    if not (approved and now and now.together):
        return []
    known = {*approved.failed, *approved.down}
    return [
        f"{pod} has failed for a cause that this repair does not cure" for pod in now.down if pod not in known
    ]


def _clauses_of(target: RecoveryTarget) -> Iterator[str]:
    """Yield the clauses that follow from the Kubernetes objects. Each procedure compares the volumes' data itself."""
    for member in target.members:
        yield f"expect the data of {member.pod} in {member.data_path} of {member.volume}"
        if member.lost_node:
            yield f"do without {member.lost_node.name}, which is not Ready"
        elif member.needs_volume:
            yield f"give {member.pod} a new volume"
    if target.procedure.switches_data:
        yield from (f"stop {client}" for client in target.clients)
    if addition := target.addition:
        yield from (f"add {pod} to cluster {addition.cluster_id}" for pod in addition.departed)
    if target.renaming:
        yield from (f"update the peer URL of {change}" for change in target.renaming.changes)
    if target.repair:
        yield from _clauses_of_repair(target.repair)


def _clauses_of_repair(repair: Repair) -> Iterator[str]:
    yield from (f"change {line}" for line in diff_of(repair.edits))
    yield from (f"suspend {edit.field}" for edit in repair.suspended)
    if repair.is_part_of_restore:
        return
    yield from (f"set {field} of the headless Service" for field in repair.service)
    if repair.hook:
        yield f"run a preStop hook that {repair.hook}"
    if repair.together:
        yield "restart all members at once"
    else:  # a member in a crash loop moves between these lists
        # The restarts for a higher quota are approved before the compaction shows that they are needed.
        restarted = [] if repair.space else repair.restarted
        affected = sorted({*repair.failed, *repair.down, *restarted})
        yield from (f"count {pod} among the affected members" for pod in affected)
    if space := repair.space:
        yield from (f"change {line}, if live data fills the database" for line in diff_of(space.edits))
        if space.together:
            yield "restart all members at once for a higher quota"

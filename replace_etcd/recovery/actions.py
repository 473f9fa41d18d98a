"""What a recovery will do, as the clauses of its plan; each follows the word "will". No I/O."""

from replace_etcd.models.recovery import Action, Addition, Loss, RecoveryTarget
from replace_etcd.recovery.choice import describe


def actions_of(target: RecoveryTarget) -> list[str]:
    """Return the plan of an examined target."""
    name = f"{target.user_cluster}/{target.stateful_set}"
    if target.action is Action.DELETE_OLD_DATA:
        return [
            f"delete the data that recoveries have kept on the volumes of {name}; --undo is impossible afterwards",
            "lose no write of the present data",
        ]
    if addition := target.addition:
        return _additions(target, addition)
    clients = ", ".join(map(str, target.clients))
    first = f"the clients {clients}, then " if clients else ""
    stop = f"stop {first}every member of {name}"
    start = f"start the members{', then the clients' if clients else ''}"
    if target.action is Action.UNDO:
        undo = f"return to the data from before the recovery {target.token}, and keep the present data"
        return [stop, undo, start]
    source = target.source.name if target.source else None
    source_first = sorted(target.candidates, key=lambda each: each.name != source)
    return [
        *(f"{'restore' if each.name == source else 'not use'} {describe(each)}" for each in source_first),
        *(["lose no write that any volume has"] if target.loss == Loss() else []),  # else a warning
        stop,
        *(["read the volumes again, and restore what they have by then"] if target.is_provisional else []),
        *_new_volumes(target),
        _switch(target),
        f"{start}, and verify the cluster",
    ]


def _additions(target: RecoveryTarget, addition: Addition) -> list[str]:
    scripts = ", without the image's start scripts" if addition.skips_scripts else ""
    return [
        f"restore nothing, and lose no write: {', '.join(addition.voters)} and the clients keep running",
        *(f"not use {describe(each)}" for each in target.candidates),
        f"stop {', '.join(addition.departed)}",
        *(
            f"move the old data of {pod} aside, start the pod as a learner{scripts}, and promote it when in sync"
            for pod in addition.departed
        ),
        "verify the cluster, and let the members' own pods take over; the old data stays on each volume",
    ]


def _new_volumes(target: RecoveryTarget) -> list[str]:
    return [
        f"give {each.pod} a new volume"
        + (f" once {each.lost_node.name} is confirmed to be off" if each.lost_node else "")
        + (
            f": delete claim {each.volume}, and keep PersistentVolume {each.volume_to_keep}"
            if each.volume_to_keep
            else ""
        )
        for each in target.members
        if each.needs_volume
    ]


def _switch(target: RecoveryTarget) -> str:
    bump = f", with the revision raised by {target.revision_bump:,}" if target.revision_bump else ""
    return f"switch to a new cluster{bump}; the old data stays on each volume"

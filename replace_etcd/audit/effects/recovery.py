"""The effects of the steps of a recovery."""

from collections.abc import Sequence

from replace_etcd.audit.effects import repair
from replace_etcd.audit.effects.effect import (
    Effect,
    Effects,
    RestoringStep,
    restoration_of_service,
    widening_of_service,
)
from replace_etcd.audit.views import NOT_RECORDED, StepView
from replace_etcd.models.plan import Plan
from replace_etcd.models.recovery import Action, RecoveryTarget

DATA = "etcd's data"


def effects_of(step: StepView, plan: Plan, earlier: Sequence[StepView]) -> Effects:
    """Yield what a step does when it succeeds, given the latest target: a step may have updated the plan's."""
    updated = next((each.evidence["target"] for each in reversed(earlier) if "target" in each.evidence), None)
    if target := plan.recovery and (RecoveryTarget.model_validate(updated) if updated else plan.recovery):
        yield from _on_workloads(step, target)
        yield from _on_data(step, target)
        yield from _on_members(step, target, earlier)
        yield from repair.effects_of(step, target, earlier)


def _on_workloads(step: StepView, target: RecoveryTarget) -> Effects:
    departed = target.addition.departed if target.addition else []
    match step.name:
        case "stop_clients":
            yield from (
                Effect(str(each), f"replicas: {each.replicas}", "replicas: 0") for each in target.clients
            )
        case "start_clients":
            yield from (
                RestoringStep(str(client), f"replicas: {client.replicas}") for client in target.clients
            )
            yield from restoration_of_service(target)
        case "stop_members":
            yield Effect(_pods(target), "not stopped", "stopped")
        case "start_members":
            yield RestoringStep(_pods(target), "started again")
            yield from widening_of_service(target)
        case "stop_departed_pods":
            yield from (Effect(f"pod {pod}", "without a member", "kept stopped") for pod in departed)
            yield from widening_of_service(target)
        case "release_departed_pods" if step.evidence.get("is_incomplete"):
            yield Effect(f"pods {', '.join(departed)}", "without a member", "at least one is kept stopped")
        case "release_departed_pods":
            yield from (RestoringStep(f"pod {pod}", "created again") for pod in departed)
            yield from restoration_of_service(target)
        case "start_held_back_pods" if target.held_back:
            yield from (Effect(f"pod {pod}", "held back", "created") for pod in target.held_back.pods)
            yield from widening_of_service(target)
        case "restore_service_of_members":
            yield from restoration_of_service(target)
        case "restart_with_password" if target.password_change:
            for pod in target.password_change.restarted:
                yield Effect(f"pod {pod}", "with the old password", "restarted with the Secret's password")


def _pods(target: RecoveryTarget) -> str:
    return f"pods {', '.join(each.pod for each in target.members_to_stop)}"


def _on_data(step: StepView, target: RecoveryTarget) -> Effects:
    match step.name:
        case "switch_data" if target.action is Action.UNDO:
            former = (
                "the data from before the recovery; the writes since the recovery are kept, but not served"
            )
            yield Effect(DATA, "the restored data", former)
        case "switch_data":
            yield Effect(DATA, "each member's own data", _restored(target), _lost_by_restore(target))
        case "renew_lost_volumes":
            for each in (member for member in target.members if member.needs_volume):
                old = each.volume_to_keep
                kept = f"; {old} is kept" if old else ""
                before = f"bound to {old}" if old else "missing or unusable"
                yield Effect(f"volume {each.volume} of {each.pod}", before, f"a new volume{kept}")
        case "delete_kept_data":
            names = [f"the kept data in {each}" for each in target.to_delete]
            for name in names or ["the data that earlier recoveries had kept"]:
                yield Effect(name, "kept", "deleted", lost=name)
        case "set_root_password" if target.password_change:
            yield Effect("root's password", "the former password", f"that of {target.password_change.source}")


def _restored(target: RecoveryTarget) -> str:
    source, loss = target.source, target.loss
    restored = (
        f"the data of {source.name} at revision {source.revision}" if source else f"restored ({NOT_RECORDED})"
    )
    unserved = []
    if loss and loss.writes:
        unserved.append(f"up to {loss.writes} writes that only {' and '.join(loss.only_in)} had")
    if loss and (others := [*loss.set_aside, *loss.unread]):
        unserved.append(f"the data of {', '.join(others)}")
    if loss and loss.has_v2_keys:
        unserved.append("the keys of the v2 API")
    return restored + (f"; not served any more: {', and '.join(unserved)}" if unserved else "")


def _lost_by_restore(target: RecoveryTarget) -> str:
    """Return the data that is gone for good. Old data stays on each volume, except in a deleted pod's `emptyDir`."""
    loss = target.loss
    gone = [each.pod for each in target.members if not (each.volume.outlives_pod or target.keeps_pods)]
    lost = [f"the old data of {', '.join(gone)}, with the pods" if gone else ""]
    if loss and loss.emptied:
        lost.append(f"before the run: any write that was only in the log of {', '.join(loss.emptied)}")
    if loss and loss.damaged:
        lost.append(f"before the run: the damaged values in the database of {loss.damaged}")
    return "; ".join(filter(None, lost))


def _on_members(step: StepView, target: RecoveryTarget, earlier: Sequence[StepView]) -> Effects:
    """These steps run once for each departed pod, in the order of the plan, so counting them gives the pod."""

    def done(name: str) -> int:
        return sum(each.name == name and not each.error for each in earlier)

    departed = target.addition.to_add if target.addition else []
    match step.name:
        case "add_learner":
            for pod in departed[done(step.name) :][:1]:
                yield Effect(f"member {pod}", "not a member", "learner")
                yield Effect(f"data of {pod}", "the old member's files", "set aside")
        case "promote_learner":
            yield from (
                Effect(f"member {pod}", "learner", "voter") for pod in departed[done(step.name) :][:1]
            )
        case "remove_learner":
            for pod in departed[done("promote_learner") :]:
                yield RestoringStep(f"member {pod}", "not a member")
                yield RestoringStep(f"data of {pod}", "the old member's files")
        case "update_peer_urls" | "switch_data" if target.renaming:
            yield from (
                Effect(f"peer URL of {each.pod}", each.old, each.new) for each in target.renaming.changes
            )

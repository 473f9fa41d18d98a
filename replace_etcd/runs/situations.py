"""Builds what a run tells people when it holds or ends: from its errors, its plan, and etcd's health. No I/O."""

from collections.abc import Sequence
from datetime import datetime

from replace_etcd.models import kinds
from replace_etcd.models.advice_text import is_command, lines_of, way_out_of
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.plan import Check, Plan
from replace_etcd.models.recovery import Action, RecoveryTarget
from replace_etcd.models.result import EtcdNow
from replace_etcd.models.situation import Situation
from replace_etcd.models.step_words import STEP_WORDS
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.models.way_out import WayOut

RESTART_CLIENTS = WayOut(sentence="restart every client that caches data, also outside this cluster")
SURVEY = WayOut(sentence="see what each etcd needs now", commands=["replace-etcd survey --failed"])


def explained(error: str, *stays: str) -> Situation:
    """Split an error, which may begin with its step's name and end with commands, into its cause and its remedy."""
    name, _, why = error.partition(": ")
    step, cause = (name, why) if why and name in STEP_WORDS else ("", error)
    lines = lines_of(cause)
    remedy = list[WayOut]()
    first = next((number for number, line in enumerate(lines) if number and is_command(line)), 0)
    if first:  # the line before the first command introduces it, unless that line is the whole cause
        cause = "; ".join(lines[: first - 1] or [lines[0].removesuffix(":")])
        for line in ["run" if first == 1 else lines[first - 1], *lines[first:]]:
            if remedy and is_command(line):
                remedy[-1].commands.append(line)
            else:
                remedy.append(WayOut(sentence=line.removesuffix(":")))
    return Situation(step=step, cause=cause, stays=[*filter(None, stays)], remedy=remedy)


def refused(refusals: Sequence[Check], *stays: str) -> Situation:
    """The evidence and the remedy of each check that refuses."""
    remedy = {check.way_out: way_out_of(check) for check in refusals if check.way_out}
    cause = "\n".join(check.evidence for check in refusals)
    return Situation(cause=cause, stays=[*filter(None, stays)], remedy=[*remedy.values()])


def after_recovery(situation: Situation, target: RecoveryTarget) -> Situation:
    """Name the restored data. After every switch of the data, a client may have cached what etcd no longer has."""
    if target.addition or target.action is Action.DELETE_OLD_DATA:
        return situation
    source = target.source if target.action is Action.RESTORE else None
    restored = f"the data of {source.name} is restored at revision {source.revision}" if source else ""
    cause = "; ".join(filter(None, [restored, situation.cause]))
    return situation.model_copy(update={"cause": cause, "remedy": [RESTART_CLIENTS, *situation.remedy]})


def with_left(situation: Situation, left: Sequence[str]) -> Situation:
    """Add each thing that a run has left in place as a statement of its own."""
    stays = [each.removesuffix(f" {'; '.join(left)}") for each in situation.stays]
    return situation.model_copy(update={"stays": [*stays, *(f"left in place: {each}" for each in left)]})


def with_diagnose(situation: Situation, namespace: str) -> Situation:
    """Lead to `diagnose`, whose advice depends on how etcd is by then, unless the remedy has that command."""
    command = f"replace-etcd diagnose --user-cluster {namespace}"
    if any(command in each.commands for each in situation.remedy):
        return situation
    advice = WayOut(sentence="see what etcd needs now", commands=[command])
    return situation.model_copy(update={"remedy": [*situation.remedy, advice]})


def with_health(
    situation: Situation, etcd: EtcdNow, at: datetime | None, pods: Sequence[str] = ()
) -> Situation:
    """Add how etcd is, from a step that has asked the members in these pods."""
    members = dict.fromkeys(pods, "healthy") | etcd.failed | dict.fromkeys(etcd.unasked, "could not be asked")
    return situation.model_copy(update={"state": str(etcd), "members": members, "seen_at": at})


def with_plan(situation: Situation, plan: Plan, *, is_current: bool) -> Situation:
    """Add the members as the plan has found them, and etcd's state if no step has changed etcd since."""
    target = plan.target
    diagnosis = plan.diagnosis
    if diagnosis is None:
        return situation
    state = diagnosis.summary
    if target and not target.is_removed:
        state = str(EtcdNow(voters=target.voters, healthy=len(target.survivors)))
    others = "has no quorum" if diagnosis.cure is Cure.RESTORE else "healthy"
    failed = {each.pod: each.cause.value.replace("_", " ") for each in diagnosis.failed}
    members = dict.fromkeys(pods_of(plan), others) | failed if pods_of(plan) else {}
    update = {"state": state if is_current else "", "members": members, "seen_at": plan.made_at}
    return situation.model_copy(update=update)


def pods_of(plan: Plan | None) -> list[str]:
    """The pods of all members; none if the plan was refused before it had a target."""
    return kinds.of_plan(plan).pods_of(plan) if plan else []


def as_reason(question: Situation) -> str:
    """The field `reason` of a question, which has each statement and each command on a line of its own."""
    statements = [question.cause, *map(str, question.remedy)]
    return "\n".join([*(line for text in statements for line in lines_of(text)), *question.stays])


def held(error: str, refusals: list[Check], stays: str, otherwise: Sequence[str] = ()) -> Situation:
    """The question of a run on hold: what has happened, the remedy, and the state that remains meanwhile."""
    if refusals:
        adapted = [check.model_copy(update={"way_out": _while_held(check.way_out)}) for check in refusals]
        return refused(adapted, f"meanwhile {stays}")
    found = explained(error, f"meanwhile {stays}")
    retry = [WayOut(sentence=each) for each in ("when that is repaired, resolve retry", *otherwise)]
    return found.model_copy(update={"remedy": [*found.remedy, *retry]})


def _while_held(way_out: str) -> str:
    """Adapt a remedy to a hold: no new replacement can start until the held replacement has ended."""
    new_volume = "start again with --new-volume"  # the request of a running workflow cannot change
    return way_out.replace("then start again", "then resolve retry").replace(
        new_volume, f"resolve abandon and {new_volume}"
    )


def dead_node(target: ReplacementTarget) -> Situation:
    """Return the question to the operator when the failed member's node is not Ready, or was deleted."""
    lease = target.node_lease or "unknown"
    state = f"is not Ready (last renewal of its lease: {lease})"
    if target.node_is_deleted:
        state = "was deleted from Kubernetes"
    give_up = "resolve with abandon" if target.is_removed else "abort"
    problem = f"{target.node}, the node of {target.replica}, {state}"
    if target.volume_can_move:
        otherwise = "if you know that the machine is off, confirm it, and the pod moves to another node"
        if not target.node_is_deleted:
            otherwise += (
                "; a network volume follows after six minutes, or at once if you confirm with --out-of-service, which"
                " sets the taint node.kubernetes.io/out-of-service until the pod has started"
            )
    elif target.volume_to_leave:
        otherwise = (
            "if you know that the machine is off, confirm it, and the replica starts elsewhere on a new volume;"
            f" PersistentVolume {target.volume_to_leave} is kept"
        )
    elif target.pod_volume:
        otherwise = f"its data is in {target.pod_volume} on that node, so do not delete the pod"
    else:
        otherwise = (
            f"its volume {target.claim} is bound to that node, so the member cannot move to another one, unless you"
            f" {give_up} and start again with --new-volume"
        )
    remedy = (f"bring the node back and resolve with retry, or {give_up}", otherwise)
    return Situation(cause=problem, remedy=[WayOut(sentence=each) for each in remedy])

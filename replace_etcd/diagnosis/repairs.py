"""Puts the remedies of all failed members together into commands that can be pasted in their order. No I/O.

First comes the change, then the restart of the failed pods, then the way back to the update strategy. No command
restarts a member that serves while another member is down.
"""

from collections.abc import Mapping, Sequence

from replace_etcd.cluster import Object
from replace_etcd.diagnosis import service, update_strategy
from replace_etcd.diagnosis.as_root import as_root, with_client_pod
from replace_etcd.diagnosis.changes import Change, Templates, change_for
from replace_etcd.diagnosis.owners import at_the_source
from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.remedies import way_outside_template
from replace_etcd.diagnosis.restarts import (
    ANSWER_SECONDS,
    BY_CONSENSUS,
    has_pre_stop_hook,
    one_at_a_time,
    restart_of_failed,
    waits_in_order,
    why_not_deleted,
)
from replace_etcd.diagnosis.safe_start import before_a_start
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.shapes.pod_template import container_in
from replace_etcd.models.commands import Command, in_sequence, ours
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.way_out import Parts, WayOut
from replace_etcd.observation.value import MemberEvidence, Observation

STARTS_HELD_BACK = "the recovery then starts the pods that OrderedReady holds back, and restores nothing"


def templates_of(observed: Observation) -> Templates:
    """Return the StatefulSet with its earlier templates, and the pods that serve."""
    serving = [each for each in observed.members if each.name in observed.following or each.is_only_ready]
    return Templates(observed.stateful_set, observed.revisions, serving)


def way_out_of(finding: Finding, member: MemberEvidence, stateful_set: Object) -> WayOut | None:
    """Return the remedy for one member while the others serve; None if a replacement cures the member."""
    if (change := change_for(finding, member, Templates(stateful_set))) is None:
        return way_outside_template(finding, member, stateful_set, has_quorum=True)
    return way_to_change(stateful_set, [change], [member], has_quorum=True)


def way_to_repair(observed: Observation, findings: Mapping[str, Finding]) -> WayOut | None:
    """Return the remedies of these members as one; None if none has a remedy."""
    templates, has_quorum = templates_of(observed), observed.has_majority
    changes: dict[str, Change] = {}
    others: dict[str, WayOut] = {}
    for pod, finding in findings.items():
        member = observed.member(pod)
        if change := change_for(finding, member, templates):
            changes[pod] = change
        elif way_out := way_outside_template(finding, member, observed.stateful_set, has_quorum=has_quorum):
            others[pod] = way_out
    # A member that only waits for the others needs no advice of its own.
    needed = {pod: each for pod, each in others.items() if not findings[pod].is_waiting}
    remedies = _by_sentence(needed if changes or needed else others, names_pods=len(findings) > 1)
    if changes:
        in_back_off = [
            pod for pod, each in findings.items() if each.is_waiting and observed.member(pod).is_in_back_off
        ]
        remedies.append(way_to_restart(observed, list(changes.values()), [*changes, *in_back_off]))
    return joined(remedies) if remedies else None


def way_to_restart(observed: Observation, changes: Sequence[Change], pods: Sequence[str]) -> WayOut:
    """Return the changes with the restart of these pods, and with the recovery if OrderedReady will hold pods back."""
    members = [each for each in observed.members if each.name in pods and each.pod]
    is_every_pod = len(members) == len(observed.pods) and not any(map(why_not_deleted, members))
    has_quorum = observed.has_majority and not is_every_pod
    way_out = way_to_change(
        observed.stateful_set, changes, members, has_quorum=has_quorum, is_every_pod=is_every_pod
    )
    if has_quorum or any(each.is_by_hand for each in changes) or not _will_hold_back(observed, members):
        return way_out
    first = f"pod/{observed.members[0].name}"
    runs = ["wait", first, "--for=jsonpath={.status.phase}=Running", "--timeout=5m"]
    (recover,) = by_recovery(observed, STARTS_HELD_BACK).typed_commands
    return joined(
        [
            way_out,
            WayOut.of(STARTS_HELD_BACK, in_sequence(kubectl.kubectl(observed.namespace, *runs), recover)),
        ]
    )


def _will_hold_back(observed: Observation, restarted: Sequence[MemberEvidence]) -> bool:
    """Whether a pod after the first is missing after the restarts, and only a quorum would make the first pod Ready."""
    deleted = {each.name for each in restarted if not why_not_deleted(each)}
    return waits_in_order(observed) and any(
        each.name in deleted or not each.pod for each in observed.members[1:]
    )


def way_to_change(
    stateful_set: Object,
    changes: Sequence[Change],
    members: Sequence[MemberEvidence],
    *,
    has_quorum: bool,
    is_every_pod: bool = False,
) -> WayOut:
    """Return the changes, and the restarts that give these pods the new template, unless that would delete data."""
    namespace = stateful_set["metadata"]["namespace"]
    kept = [
        Change(f"but do not delete {each.name}, because {why}")
        for each in members
        if (why := why_not_deleted(each))
    ]
    restarts = [
        restart_of_failed(each, namespace, has_quorum=has_quorum)
        for each in members
        if not why_not_deleted(each)
    ]
    return way_to_apply(
        stateful_set, members[0].container, [*changes, *kept], restarts, is_every_pod=is_every_pod
    )


def way_to_apply(
    stateful_set: Object,
    container: str,
    changes: Sequence[Change],
    restarts: Sequence[Command],
    *,
    is_every_pod: bool,
) -> WayOut:
    """Return the edits and the restarts.

    If no pod keeps the earlier template, the former update strategy starts no rollout, and is restored at once.
    """
    goes_back = is_every_pod and _is_unconditional(restarts) and _can_go_back_at_once(stateful_set, changes)
    return WayOut.of(
        "; ".join(dict.fromkeys(each.sentence for each in changes)),
        *_edits(stateful_set, changes),
        *restarts,
        *([update_strategy.restoring(stateful_set)] if goes_back else []),
        afterwards=_afterwards(stateful_set, changes, container, has_gone_back=goes_back),
    )


def way_to_roll(observed: Observation, change: Change, pods: Sequence[str], *last: Command) -> WayOut:
    """Return a change for members that serve, with their restart one at a time. `last` runs if all have returned."""
    if precaution := before_a_start(observed):
        return precaution
    stateful_set, container = observed.stateful_set, observed.container["name"]
    for member in map(observed.member, pods):
        has_hook = len(observed.members) > 1 and has_pre_stop_hook(member.pod)
        if why := why_not_deleted(member) or ("its preStop hook may remove the member" if has_hook else ""):
            return WayOut.of(
                f"{change.sentence}. That needs a restart of {member.name}, which is not safe: {why}"
            )
    goes_back = len(pods) == len(observed.pods) and _can_go_back_at_once(stateful_set, [change])
    back = [update_strategy.restoring(stateful_set)] if goes_back else []
    questions = {pod: as_root(observed, pod, BY_CONSENSUS, seconds=ANSWER_SECONDS) for pod in pods}
    publishing = service.before_a_restart(observed)
    first = ". The first command gives a restarted pod the name that its peers ask for" if publishing else ""
    way_out = WayOut.of(
        f"{change.sentence}{first}. The long command restarts one member at a time, and waits until that member"
        " serves again",
        *publishing,
        *_edits(stateful_set, [change]),
        one_at_a_time(observed.namespace, questions, *last, *back),
        afterwards=_afterwards(stateful_set, [change], container, has_gone_back=goes_back),
    )
    return with_client_pod(observed, way_out)


def by_recovery(observed: Observation, sentence: str) -> WayOut:
    """Return a remedy that cannot be pasted safely, and that `recover` carries out after its own checks."""
    return WayOut.of(sentence, ours("recover", user_cluster=observed.namespace, stateful_set=observed.name))


def joined(remedies: Sequence[WayOut]) -> WayOut:
    """Return several remedies as one, in their order, with each sentence and each command once."""
    if len(remedies) == 1:
        return remedies[0]
    sentences = {each.sentence: each.sentence_parts for each in remedies}
    commands = {str(command): command for each in remedies for command in each.typed_commands}
    afterwards = {each.afterwards: each.afterwards_parts for each in remedies if each.afterwards}
    return WayOut.of(
        _separated(list(sentences.values())),
        *commands.values(),
        afterwards=_separated(list(afterwards.values())),
    )


def _separated(clauses: Sequence[Parts]) -> Parts:
    return [part for clause in clauses for part in ("; ", *clause)][1:]


def _by_sentence(by_pod: Mapping[str, WayOut], *, names_pods: bool) -> list[WayOut]:
    """Return each sentence once, with the pods for which it holds and all their commands."""
    groups: dict[str, list[str]] = {}
    for pod, way_out in by_pod.items():
        groups.setdefault(way_out.sentence, []).append(pod)
    merged = [(pods, joined([by_pod[pod] for pod in pods])) for pods in groups.values()]
    return [each.introduced(f"for {enumerated(pods)}, ") if names_pods else each for pods, each in merged]


def _edits(stateful_set: Object, changes: Sequence[Change]) -> list[Command]:
    """A rollback of the template comes before the patches, which it would undo. The first command stops rollouts."""
    others = [command for each in changes for command in each.commands]
    patches = [
        update_strategy.edit_without_rollout(stateful_set, each.pod_spec) for each in changes if each.pod_spec
    ]
    stop = [update_strategy.edit_without_rollout(stateful_set, {})] if others or not patches else []
    return list({str(each): each for each in (*stop, *others, *patches)}.values())


def _is_unconditional(restarts: Sequence[Command]) -> bool:
    return all(each.kind == "kubectl" for each in restarts)


def _can_go_back_at_once(stateful_set: Object, changes: Sequence[Change]) -> bool:
    """Below a partition, a pod would return to the template that has failed."""
    former = update_strategy.former_strategy(stateful_set)
    has_partition = (former.get("rollingUpdate") or {}).get("partition")
    return bool(former) and not has_partition and not any(each.is_by_hand for each in changes)


def _afterwards(
    stateful_set: Object, changes: Sequence[Change], container: str, *, has_gone_back: bool
) -> Parts:
    clauses: list[Parts] = []
    settings = {setting: value for each in changes for setting, value in each.settings.items()}
    etcd = container_in(stateful_set["spec"]["template"]["spec"], container)
    if not all(each.is_made for each in changes) and (owner := at_the_source(stateful_set, etcd, settings)):
        clauses.append([owner])
    if kubectl.is_without_claims(stateful_set):
        clauses += [[text]] if (text := kubectl.afterwards(stateful_set)) else []
    elif update_strategy.former_strategy(stateful_set) and not has_gone_back:
        clauses += [["then diagnose again"], update_strategy.when_to_go_back(stateful_set)]
    return _separated(clauses)

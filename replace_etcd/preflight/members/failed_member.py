"""Preflight: identifies the failed member, and the replica that it belongs to."""

from dataclasses import replace

from replace_etcd.diagnosis.membership import way_to_remove
from replace_etcd.diagnosis.next_action import are_replaced_together, runs_learners
from replace_etcd.etcd.etcdctl import belongs_to, is_address, reachable_urls
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.models.plan import NOTHING_TO_REPLACE, Member
from replace_etcd.models.target import OtherMember, Survivor
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.members import resume
from replace_etcd.preflight.members.membership import command_for_people, listed_by_template
from replace_etcd.preflight.state import PreflightState


def find_failed_member(state: PreflightState, health: ClusterHealth) -> bool:
    """Identify the one listed member that did not answer, and its replica; refuse and return False if that fails.

    In a resumed replacement, the member may already be removed, or may be the new member that has not joined yet.
    """
    answered = {status.member_id for status in state.statuses.values()}
    failed = [member for member in state.members if member.id not in answered]
    silent = list(health.silent)
    if _are_replaced_together(state, failed, silent):
        silent.sort(key=ordinal_of)  # with OrderedReady, a pod is created only once those before it are Ready
        state.other_members = [_other_member(state, pod, failed) for pod in silent[1:]]
        state.pods_without_member, silent = silent[1:], silent[:1]
        failed = [member for member in failed if belongs_to(member, silent[0])]
    if len(failed) > 1:
        evidence = f"{describe_members(failed)} have failed; {len(state.statuses)} of {state.voters} answer"
        state.findings.refuse("exactly one failed member", evidence, _remove_first(state, failed), fatal=True)
        return False
    silent = _without_pods_for_later(state, failed, silent)
    evidence = (
        f"failed: {describe_members(failed) or 'none'}; pods without an answer: {', '.join(silent) or 'none'}"
    )
    if len(failed) == 1 and len(silent) == 1:
        state.failed_member, state.replica = failed[0], silent[0]
        resume.resume_with_silent_member(state, failed[0])
    elif failed or not (resume.resume_from_removed(state, silent) or resume.resume_with_all_answering(state)):
        way_out = _nothing_to_replace(state)
        state.findings.refuse("exactly one failed member", evidence, way_out, fatal=True)
        return False
    if not _matches_requested_replica(state) or not _has_peer_url(state):
        return False
    if state.other_members:
        evidence += f"; {', '.join(state.pods_without_member)} failed, too, and will be replaced next"
    elif others := state.pods_without_member:
        evidence += f"; {', '.join(others)} has no member and needs its own replacement after this one"
    state.findings.ok("exactly one failed member", evidence)
    urls = reachable_urls(state.failed_member, state.members)
    state.failed_member = state.failed_member.model_copy(update={"client_urls": urls})
    state.survivors = _survivors(state)
    _check_member_matches_pod(state)
    return True


def _are_replaced_together(state: PreflightState, failed: list[Member], silent: list[str]) -> bool:
    """A resumed run replaces only the members of its approval, whose causes its own steps have hidden."""
    if len(silent) < 2 or not (state.in_place and state.observed and runs_learners(state.observed)):
        return False
    if state.begun:
        return set(silent) <= set(state.begun.replicas) and all(
            any(belongs_to(member, pod) for pod in silent) for member in failed
        )
    return state.diagnosis is not None and are_replaced_together(state.observed, state.diagnosis, failed)


def _other_member(state: PreflightState, pod: str, failed: list[Member]) -> OtherMember:
    uid = state.pods[pod]["metadata"]["uid"]
    if earlier := state.begun_for(pod):
        return OtherMember.model_validate(dict(earlier) | {"pod_uid": uid})
    as_first = replace(state, replica=pod)
    member = next((each for each in failed if belongs_to(each, pod)), None) or listed_by_template(as_first)
    return OtherMember(
        replica=pod,
        pod_uid=uid,
        member_id=member.id,
        member_name=member.name or pod,
        peer_urls=member.peer_urls,
        client_urls=reachable_urls(member, state.members),
        keeps_old_data=as_first.keeps_old_data,
        is_proved_wrong=as_first.is_proved_wrong,
    )


def _without_pods_for_later(state: PreflightState, failed: list[Member], silent: list[str]) -> list[str]:
    """Choose which of several unresponsive pods to replace now; the others, whose members were removed, must wait."""
    if len(silent) < 2:
        return silent
    named = state.request.failed_replica
    own = [pod for pod in silent if (belongs_to(failed[0], pod) if failed else pod == named)]
    first = own[0] if own else silent[0]
    state.pods_without_member = [pod for pod in silent if pod != first]
    return [first]


def _matches_requested_replica(state: PreflightState) -> bool:
    named, name = state.request.failed_replica, "the named replica"
    is_next = state.in_place and state.begun_for(state.replica) is not None
    if is_next or named in (None, state.replica, *(each.replica for each in state.other_members)):
        return True
    if named in state.pods_without_member:
        evidence = f"{named} has no member, and the failed member of {state.replica} is still listed"
        way_out = (
            f"replace {state.replica} first: etcd adds no member while an existing member is disconnected"
        )
    else:
        evidence = f"{named} answers and is healthy"
        way_out = f"the failed replica is {state.replica}; name that replica in the request, or name none"
    state.findings.refuse(name, evidence, way_out, fatal=True)
    return False


def _survivors(state: PreflightState) -> list[Survivor]:
    urls = {member.id: reachable_urls(member, state.members) for member in state.members}
    return [
        Survivor(
            pod=pod,
            pod_uid=state.pods[pod]["metadata"]["uid"],
            member_id=status.member_id,
            client_urls=urls.get(status.member_id, []),
        )
        for pod, status in state.statuses.items()
        if pod != state.replica
    ]


def _remove_first(state: PreflightState, failed: list[Member]) -> WayOut:
    """Return the remedy for several failed members. An unfinished replacement keeps its own member."""
    if state.record is None or state.observed is None:
        return state.advice
    others = [member for member in failed if not belongs_to(member, state.record.replica)]
    sentence = "etcd adds no member while another is disconnected: remove it"
    return way_to_remove(state.observed, others, sentence)


def _has_peer_url(state: PreflightState) -> bool:
    if state.failed_member.peer_urls:
        return True
    evidence = f"the peer URL of {state.replica} cannot be derived from its template or the other members"
    command = command_for_people(state, ["member", "add", state.failed_member.name, "--peer-urls=URL"])
    sentence = "add the member with its peer URL, then start again to resume the replacement"
    way_out = WayOut(sentence=sentence, commands=[command])
    state.findings.refuse("peer URL", evidence, way_out, fatal=True)
    return False


def _nothing_to_replace(state: PreflightState) -> WayOut | str:
    record = state.record
    if len(state.members) < state.stateful_set["spec"]["replicas"]:
        return "add the missing member first"
    if record is not None:
        take_over = f"replace-etcd take-over {state.user_cluster} --reason 'it has recovered'"
        if record.run_id == state.run_id:
            sentence = (
                "the member has recovered; to roll back the changes, `resolve` with `abandon`, then take over the"
                " record"
            )
            return WayOut(sentence=sentence, commands=[take_over])
        if record.outcome is not None:
            sentence = "the member has recovered; roll back the changes of the earlier run with"
            return WayOut(sentence=sentence, commands=[take_over])
        return (
            "the member has recovered; the workflow RestoreInterruptedReplacement rolls back the changes of the"
            " earlier run"
        )
    return NOTHING_TO_REPLACE


def _check_member_matches_pod(state: PreflightState) -> None:
    """Check that the member matches the pod, by its name or its peer URL, and that a new pod keeps the peer URL."""
    member, replica = state.failed_member, state.replica
    hosts = [url.split("//")[-1].split(":")[0].split(".")[0] for url in member.peer_urls]
    evidence = f"member {member.id} is {member.name or 'not named'} at {', '.join(member.peer_urls)}"
    if moving := [url for url in member.peer_urls if is_address(url)]:
        way_out = (
            "the new pod will get a different IP address: give the members peer URLs with host names (etcdctl member"
            " update)"
        )
        refusal = f"{evidence}: {', '.join(moving)} is an IP address, which changes when the pod is recreated"
        if not state.pods[replica]["spec"].get("hostNetwork"):
            state.findings.refuse("member and pod", refusal, way_out)
            return
    if replica in (member.name, *hosts):
        state.findings.ok("member and pod", evidence)
    else:
        paired = f"{evidence}; paired with {replica} because all other pods answer"
        state.findings.warn("member and pod", paired)


def describe_members(members: list[Member]) -> str:
    """Format members for a message: the name, or the peer URL if there is no name, and the ID of each."""
    return ", ".join(f"{member.name or member.peer_urls[0]} {member.id}" for member in members)

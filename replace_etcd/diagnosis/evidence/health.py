"""Says what is known of the members that have not failed. A member is called healthy only on evidence. No I/O."""

from collections.abc import Collection

from replace_etcd.diagnosis.evidence.quoting import quoted
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.etcd.etcdctl import belongs_to
from replace_etcd.models.in_words import capitalized, enumerated, number_in_words
from replace_etcd.observation.value import STATUS, Observation


def why_uncompared(observed: Observation) -> str:
    """Return why the members' data could not be compared; else empty. A denial to an only member does not count."""
    sample = observed.majority.sample
    why = observed.majority.why_no_hashes or (sample.why_incomplete if sample else "")
    return "" if len(observed.members) == 1 and denial_in(why) else why


def is_only_sampled(observed: Observation) -> bool:
    """Whether several members are equal in a sample, and nothing more is known of their data."""
    sample = observed.majority.sample
    return sample is not None and len(sample.pods) > 1 and not (sample.difference or sample.is_complete)


def is_data_in_doubt(observed: Observation) -> bool:
    """Whether a comparison has begun, and has shown neither a difference nor equality."""
    return bool(why_uncompared(observed)) or is_only_sampled(observed)


def is_data_compared(observed: Observation) -> bool:
    """Whether the comparison of the members' data has a verdict. A quick look at etcd compares nothing."""
    majority = observed.majority
    has_begun = majority.hashes or majority.sample or majority.why_no_hashes
    return bool(has_begun) and not is_data_in_doubt(observed)


def why_unasked(observed: Observation) -> list[str]:
    """Return the errors of the requests to the members of which only the pod's readiness is known."""
    return [fact.why for fact in observed.unread if fact.what == STATUS]


def about_data(observed: Observation) -> str:
    """Return a sentence if the comparison of the data has failed, or was not by hashes; else empty."""
    sample = observed.majority.sample
    if why := why_uncompared(observed):
        is_late = sample and sample.is_out_of_time
        return f"{capitalized(why)}." if is_late else f"Their data could not be compared ({quoted(why)})."
    if sample and not sample.difference and len(sample.pods) > 1:
        return f"Their data is {sample.agreement}."
    return ""


def about_others(observed: Observation, failed: Collection[str], *, are_doubted: bool) -> str:
    """Return the sentences about the members that have not failed."""
    others = [member for member in observed.members if member.name not in failed]
    count, is_one = number_in_words(len(others)), len(others) == 1
    if (errors := why_unasked(observed)) and (unasked := [m.name for m in others if m.is_only_ready]):
        verb = "is" if len(unasked) == 1 else "are"
        return f"{enumerated(unasked)} {verb} Ready, but could not be asked ({quoted(errors[0])})."
    if any(member.is_only_ready for member in others):
        return f"The other {count} {'is' if is_one else 'are'} Ready."
    data = "" if is_one else about_data(observed)
    if are_doubted:
        return (
            f"{count.capitalize()} of the members still {'answers' if is_one else 'answer'}. {data}".strip()
        )
    if data and is_data_in_doubt(observed):
        return f"The other {count} answer. {data}"
    return f"The other {count} {'is' if is_one else 'are'} healthy. {data}".strip()


def unlisted_pods(observed: Observation) -> list[str]:
    """Return the pods that have no member in the majority's list. A member need not have the name of its pod."""
    if observed.majority.members is None or not observed.has_majority:
        return []
    own_ids = {status.member_id for status in observed.statuses.values()}
    listed = {member.id: member for member in observed.majority.members}
    silent = [member for member in listed.values() if member.id not in own_ids]
    pods = [
        each.name
        for each in observed.members
        if not (each.status and each.status.member_id in listed)
        and not any(belongs_to(member, each.name) for member in silent)
    ]
    has_unmatched = any(not any(belongs_to(member, m.name) for m in observed.members) for member in silent)
    have_pod_names = all(
        belongs_to(listed[status.member_id], pod)
        for pod, status in observed.following.items()
        if status.member_id in listed
    )
    return (
        [pod for pod in pods if pod not in observed.following] if have_pod_names or not has_unmatched else []
    )

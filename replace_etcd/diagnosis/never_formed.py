"""Recognises a cluster whose members have never elected a leader, and says what keeps them from it. Does no I/O.

Such a cluster has no quorum, but no data to restore either. Every member must show that it has no data, because these
remedies would be wrong for a cluster that has some.
"""

import re

from replace_etcd.diagnosis.changes import Change, of_container
from replace_etcd.diagnosis.pod import has_failed_probes
from replace_etcd.diagnosis.repairs import way_to_apply
from replace_etcd.diagnosis.restarts import is_ordered
from replace_etcd.diagnosis.root_causes import unpublished_names
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.pod_template import FLAG, NotFound, find_flag, option
from replace_etcd.models.commands import Command
from replace_etcd.models.etcd_diagnosis import MemberDiagnosis
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import MemberEvidence, Observation

NEVER_FORMED = (
    "The cluster has never formed: no member has data, and none has ever followed a leader. If it did hold data, every"
    " member has lost its copy, and only a snapshot brings it back, with recover --from-snapshot."
)
_ELECTION = re.compile(r"\[logterm: (\d+), index: \d+\] sent Msg(?:Pre)?Vote request")
"""The entries of the bootstrap have term 1, and the first leader appends an entry of a higher term."""
_WITHOUT_DATA = '"member-initialized":false'
_HAS_SERVED = re.compile(r"elected leader|became leader|ready to serve client requests")


def has_no_history(member: MemberEvidence) -> bool:
    """Whether the evidence shows that the member holds nothing that a leader has sent."""
    if member.never_had_volume:
        return True
    log = member.logs.current
    if member.status or _HAS_SERVED.search(member.logs.previous + log):
        return False
    terms = set(_ELECTION.findall(log))
    return terms == {"1"} if terms else _WITHOUT_DATA in log and not member.is_running


def way_to_form(observed: Observation, failed: list[MemberDiagnosis]) -> WayOut:
    """Return the remedy for the first obstacle; the next diagnosis shows any further obstacle."""
    started = [member for member in observed.members if member.logs.current]
    if started and option(observed.container, FLAG.lstrip("-")) == "existing":
        sentence = f"the members wait for a cluster that does not exist: set {FLAG} to new"
        return way_to_restart_all(Change(sentence, commands=_flag_to_new(observed)), observed)
    waits_for_pods = is_ordered(observed.stateful_set) and any(
        member.pod is None for member in observed.members
    )
    if waits_for_pods and any(has_failed_probes(member, observed.now) for member in started):
        names = [name for name in probes.BLOCKING if observed.container.get(name)]
        sentence = (
            "the StatefulSet creates the next pod only when this pod is Ready, and this pod waits for a quorum: remove"
            f" the {' and the '.join(names)} until the cluster has formed"
        )
        change = Change(sentence, of_container(observed.container["name"], **dict.fromkeys(names)))
        return way_to_restart_all(change, observed)
    if unpublished := unpublished_names(observed):
        text, way_out = unpublished
        return way_out.introduced(f"{text[0].lower()}{text[1:-1]}. To cure this, ")
    pods = {member.name for member in observed.members if member.pod}
    for member in sorted(failed, key=lambda each: each.pod not in pods):
        if member.way_out:
            return member.way_out
    return WayOut.of("make the members reach each other at the URLs in --initial-cluster")


def _flag_to_new(observed: Observation) -> list[Command]:
    """Return the commands that set the flag: a patch if its text is unambiguous, otherwise an edit by hand."""
    stateful_set = observed.stateful_set
    try:
        flag = find_flag(stateful_set["spec"]["template"]["spec"], observed.container["name"])
    except NotFound:
        return [kubectl.editor(stateful_set)]
    if flag.original.count("existing") != 1:
        return [kubectl.editor(stateful_set)]
    change = replaced(flag.path, flag.original.replace("existing", "new"))
    return [kubectl.edit_template(stateful_set, [tested(flag.path, flag.original), change])]


def way_to_restart_all(change: Change, observed: Observation) -> WayOut:
    """Return the edit, and the deletion of all pods, which is safe because no member has data or a vote that counts."""
    pods = [member.name for member in observed.members if member.pod]
    restart = kubectl.kubectl(observed.namespace, "delete", "pod", *pods)
    return way_to_apply(
        observed.stateful_set, observed.container["name"], [change], [restart], is_every_pod=True
    )

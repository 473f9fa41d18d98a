"""Says whether the members that work may restart with somebody's pending change. No I/O.

A rollback takes back only the edits of its run. So a member that cannot start with a pending change would stay down.
"""

import re
from collections.abc import Collection, Sequence

from replace_etcd.diagnosis.changes.memory import remedy_to_raise, shortfall_of
from replace_etcd.diagnosis.changes.quota import variable_of_quota
from replace_etcd.diagnosis.evidence.etcd_log import is_etcd_log
from replace_etcd.diagnosis.evidence.pending_changes import (
    config_maps_written_since_start,
    edited_template,
    foreign_edits,
    has_run_since_before,
    is_downgrade,
    is_same_release,
    running_template,
    shown,
)
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.kubernetes.edits.halted_rollout import is_halted
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.objects import Container, PodTemplate
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.config_maps import spec_as_started
from replace_etcd.kubernetes.shapes.container_options import data_directory
from replace_etcd.kubernetes.shapes.pod_template import mount_of_file
from replace_etcd.kubernetes.shapes.template_edits import applied
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.repair import Edit

HAS_TO_WAIT = "that change has to wait until etcd is healthy"
_TRIED_BY_GUARD = {
    *("affinity", "nodeSelector", "tolerations", "topologySpreadConstraints", "priorityClassName"),
    *("imagePullSecrets", "imagePullPolicy", "terminationGracePeriodSeconds", "resources"),
}
"""The fields that cannot affect etcd once its container has started, and `resources`, which `shortfall_of` judges."""
_ACCEPTED = re.compile(
    r"(--?|ETCD_)(quota.backend.bytes[= ][\"']?\d+|auto.compaction.retention[= ]\d+[hms]?"
    r"|auto.compaction.mode[= ](periodic|revision)|initial.cluster.state[= ](new|existing)"
    r"|initial.cluster(.token)?[= ]\S+|root.password=\S+"
    r"|force.new.cluster(=true|=false)?|disaster.recovery=\w+)(?![^\s\"';])",
    re.IGNORECASE,
)
"""The options that our own advice changes, with the values that etcd accepts."""


def working_members(observed: Observation, killed: Collection[str] = ()) -> list[MemberEvidence]:
    """Return the members that serve, and those that serve only until a probe has `killed` them again."""
    names = {*observed.following, *killed}
    return [
        member
        for member in observed.members
        if member.own_container and (member.name in names or member.is_only_ready or member.denies_status)
    ]


def other_release(
    observed: Observation,
    members: Sequence[MemberEvidence],
    edits: Sequence[Edit] = (),
    *,
    upgrades: bool = False,
) -> str:
    """Return which member would get another etcd release; empty if none would, apart from wanted `upgrades`."""
    name = observed.container.name
    image = edited_template(observed, edits).find_container(name).image
    for member in members:
        own = running_template(observed, member).find_container(name).image
        if is_downgrade(own, image) if upgrades else not is_same_release(own, image):
            return f"a restart would change the etcd release of {member.name}, from {own} to {image}"
    return ""


def started_members(observed: Observation) -> list[MemberEvidence]:
    """Return the members whose etcd has started at the first try, whether or not they have joined."""
    return [
        member
        for member in observed.members
        if member.is_running and not member.container_status.restarts and is_etcd_log(member.logs.current)
    ]


def untried_change(
    observed: Observation,
    members: Sequence[MemberEvidence],
    edits: Sequence[Edit] = (),
    *,
    others: Sequence[MemberEvidence] = (),
) -> str:
    """Return a pending change that could keep etcd from starting; empty if any of `members` or `others` has it."""
    if members and (shortfall := shortfall_of(observed, edited_template(observed, edits))):
        return shortfall.evidence
    if not (members and all(_risky_edits(observed, member, edits) for member in (*members, *others))):
        return ""
    changes = dict.fromkeys(str(shown(edit)) for edit in _risky_edits(observed, members[0], edits))
    return f"no member has run with a pending change of the pod template ({', '.join(changes)})"


def untried_config_map(observed: Observation, members: Sequence[MemberEvidence]) -> str:
    """Return a statement if a ConfigMap with etcd's options was written after the start of all these members."""
    for name in observed.config_maps.found:
        if members and all(name in config_maps_written_since_start(observed, member) for member in members):
            return f"no member has started since ConfigMap {name} was written"
    return ""


def untried_input(observed: Observation, members: Sequence[MemberEvidence]) -> str:
    """Return what has changed outside the template since the start of all these members."""
    return _new_authority(observed, members) or untried_config_map(observed, members)


def _new_authority(observed: Observation, members: Sequence[MemberEvidence]) -> str:
    """A running etcd trusts the authority that it has read at its start, and would turn a restarted member away."""
    since = observed.certificates_in_pods.authority_since
    if since and len(members) > 1 and all(has_run_since_before(member, since) for member in members):
        return f"no member has started since a new certificate authority began at {since:%Y-%m-%d %H:%M} UTC"
    return ""


def why_not_restarted(
    observed: Observation, members: Sequence[MemberEvidence], edits: Sequence[Edit] = ()
) -> str:
    """Return why these members must not restart: they would get another release, or an untried change; else empty."""
    return (
        other_release(observed, members, edits)
        or untried_change(observed, members, edits, others=started_members(observed))
        or untried_input(observed, members)
    )


def would_leave_data(observed: Observation, member: MemberEvidence, edits: Sequence[Edit]) -> bool:
    """Whether a pending change makes the member's next pod look for its data in another place."""

    def place_in(template: PodTemplate) -> tuple[object, ...]:
        if not template.find_container(member.container):
            return ()
        started = spec_as_started(template, member.container, observed.config_maps, member.name)
        container = started.container_spec(member.container)
        directory = data_directory(container)
        return directory, mount_of_file(container, f"{directory}/member")

    templates = (observed.stateful_set.template, edited_template(observed, edits))
    return place_in(running_template(observed, member)) not in map(place_in, templates)


def remedy_to_undo(
    observed: Observation, members: Sequence[MemberEvidence], why: str = HAS_TO_WAIT
) -> Remedy:
    """Return the remedy for an obstacle. It has a command only if that command restarts none of the members."""
    running = {member.pod.revision for member in members if member.pod}
    newest = observed.stateful_set.update_revision
    shortfall = shortfall_of(observed, observed.stateful_set.template)
    if shortfall and (shortfall.is_resized or len(running) > 1):
        return remedy_to_raise(observed, shortfall)
    if running == {newest} and _new_authority(observed, members):
        return Remedy.of(
            "put the former certificates back, or restart all members at once, which pauses etcd"
        )
    if running == {newest} and untried_config_map(observed, members):
        return Remedy.of(
            "make sure that etcd accepts those options, and restart one member when etcd can spare that member"
        )
    revert = "give the template the values that the members run with"
    for revision in observed.revisions:
        # All members run this revision, and the template has moved on.
        if running == {revision.name} != {newest}:
            undo = "rollout", "undo", f"statefulset/{observed.name}", f"--to-revision={revision.number}"
            return Remedy.of(revert, kubectl(observed.namespace, *undo), why=why).then("diagnose again")
    return Remedy.of(revert, why=why) if len(running) == 1 else Remedy.of("finish that rollout yourself")


def _risky_edits(observed: Observation, member: MemberEvidence, edits: Sequence[Edit]) -> list[Edit]:
    running, edited = running_template(observed, member), edited_template(observed, edits)
    if running == observed.stateful_set.template:
        return []
    templates = (running, observed.stateful_set.template, edited)
    before, after = observed.stated_container(member), edited.container_spec(member.container)

    def is_risky(edit: Edit) -> bool:
        match edit.path:
            case ["spec", "containers", _, "lifecycle", *_]:
                return bool(after.post_start)
            case ["spec", "containers", _, probes.LIVENESS | probes.STARTUP as probe, *_]:
                is_put_back = is_halted(observed.stateful_set) and not before.probe(probe)
                is_relaxed = probes.fails_during_alarm(before, probe) and probes.can_pass(
                    before, after, probe
                )
                return bool(after.probe(probe)) and not (is_put_back or is_relaxed)
            case ["spec", "containers", _, probes.READINESS as probe, *_]:
                return bool(after.probe(probe)) and not probes.can_pass(before, after, probe)
            case ["spec", "containers", _, field, *_] | ["spec", field, *_]:
                return field not in _TRIED_BY_GUARD
        return False

    comparable = [_without_accepted_options(template, member.container) for template in templates]
    return [*filter(is_risky, foreign_edits(*comparable))]


def _without_accepted_options(template: PodTemplate, name: str) -> PodTemplate:
    path = ["spec", "containers", name]
    container = template.find_container(name) or Container({"name": name})
    variables = [
        variable
        for variable in container.env
        if not _ACCEPTED.fullmatch(f"{variable.name}={variable.value}")
        and not (variable.name == variable_of_quota(container) and (variable.value or "").isdecimal())
    ]
    words = _ACCEPTED.sub("", " ".join(container.command_line)).split()
    bare = container.with_fields({"command": [], "args": words}).with_env(variables)
    return PodTemplate(applied(template.json, [Edit(path=path, after=bare.json)]))

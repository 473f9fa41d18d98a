"""Two properties of every recorded incident: noise changes no cause, and less evidence makes no step more drastic."""

from copy import deepcopy
from dataclasses import replace
from functools import partial

import pytest

from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.evidence.etcd_log import is_etcd_log, last_error
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.replica import RELEASED_VOLUMES, STORAGE, VOLUMES
from replace_etcd.diagnosis.observation.value import (
    CertificatesInPods,
    FailedRead,
    Logs,
    MajorityView,
    Unread,
)
from replace_etcd.models.errors import Forbidden
from replace_etcd.models.etcd_diagnosis import ActionKind
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis import recording

each_incident = pytest.mark.parametrize("name", recording.names())
IN_CI = (
    "bad-option",
    "empty-member-id",
    "hasty-probe",
    "new-but-told-existing",
    "new-pod-asks-for-a-bare-name",
    "no-storage-class",
    "node-is-reinstalled",
    "token-key-is-invalid",
)
FORBIDDEN = FailedRead("the object", "forbidden", Forbidden(403, "Forbidden", "forbidden"))
EVENTS = [
    ex.event("PolicyViolation", "policy require-labels fail: the label team is required"),
    ex.event("FailedToRetrieveImagePullSecret", 'secret "registry" not found'),
    ex.event("VolumePermissionChangeInProgress", "Setting volume ownership is taking longer than expected"),
    ex.event("ProbeWarning", "Readiness probe warning: a redirect"),
    ex.event("NewIn2030", "a controller has a remark"),
]
WARNINGS = "".join(
    ex.line("warn", message)
    for message in ("prober found high clock drift", "apply request took too long", "check file permission")
)


def in_members(change):
    return lambda observed: replace(observed, members=[*map(change, observed.members)])


def with_events(member):
    return replace(member, events=[*EVENTS, *member.events, *EVENTS]) if member.pod else member


def with_warnings(member):
    logs = member.logs
    if not is_etcd_log(logs.current) or last_error(logs.current):
        return member
    recent = logs.recent + WARNINGS if member.is_running else ""
    return replace(member, logs=replace(logs, current=logs.current + WARNINGS, recent=recent))


def with_full_node(member):
    pod = deepcopy(member.pod)
    for condition in (pod or {}).get("status", {}).get("conditions", []):
        if "node(s)" in condition.get("message", ""):
            condition["message"] = condition["message"].replace(
                "available: ", "available: 1 Insufficient cpu, "
            )
    return replace(member, pod=pod)


def with_soft_taint(member):
    node = member.node
    return replace(member, node=node and replace(node, taints=(*node.taints, "spot:PreferNoSchedule")))


def causes_in(observed):
    diagnosis = assess(observed)
    entries = {pod: finding.entry.name for pod, finding in incident_of(observed).findings.items()}
    return (
        entries,
        diagnosis.root_cause,
        diagnosis.cluster_cause,
        diagnosis.next.kind,
        diagnosis.next.remedy.commands,
    )


@pytest.mark.tier("ci")
@each_incident
def test_harmless_noise_changes_no_cause(name):
    for observed in recording.load(name):
        true = causes_in(observed)
        for noise in (with_events, with_warnings, with_full_node, with_soft_taint):
            assert causes_in(in_members(noise)(observed)) == true, noise.__name__


def unread(what, **empty):
    return in_members(
        lambda member: replace(member, unread=(*member.unread, Unread(what, "forbidden")), **empty)
    )


def without_log(member):
    return (
        member
        if member.logs == Logs() and not member.is_running
        else replace(member, logs=Logs(unread="forbidden"))
    )


def of_logs(**empty):
    return in_members(lambda member: replace(member, logs=replace(member.logs, **empty)))


def of_majority(**empty):
    return lambda observed: replace(observed, majority=replace(observed.majority, **empty))


def without_exec(observed):
    refused = in_members(lambda member: replace(member, answer=member.answer and ex.REFUSED_EXEC))
    return replace(refused(observed), majority=MajorityView(), peer_trials=[])


WITHOUT = {
    "logs": in_members(without_log),
    "previous logs": of_logs(previous="", part_unread="timeout"),
    "recent logs": of_logs(recent="", part_unread="timeout"),
    "first lines": of_logs(beginning="", part_unread="timeout"),
    "hidden logs": of_logs(hidden="", hidden_unread="forbidden"),
    "Events": unread("Events", events=[], claim_events=[]),
    "nodes": unread("nodes", node=None, is_volume_lost=False),
    "claims": unread(STORAGE, claims=[], volumes={}, claim_events=[], never_had_volume=False),
    "volumes": unread(VOLUMES, volumes={}, is_volume_lost=False),
    "released volumes": lambda observed: replace(
        observed, released_volumes=[], unread=(*observed.unread, Unread(RELEASED_VOLUMES, "forbidden"))
    ),
    "files": in_members(lambda member: replace(member, cluster_domain="", throttled=None)),
    "comparisons": in_members(partial(replace, compared=None)),
    "exec": without_exec,
    "member list": of_majority(members=None, why_no_members=ex.NO_ANSWER.error),
    "alarms": of_majority(alarms=None),
    "hashes": of_majority(hashes=None, sample=None, why_no_hashes="timeout"),
    "trials": partial(replace, peer_trials=[]),
    "revisions": partial(replace, revisions=[]),
    "Service": partial(replace, service=FORBIDDEN),
    "certificates": partial(replace, certificates=[], certificates_in_pods=CertificatesInPods()),
    "hooks": lambda observed: replace(observed, hooks=dict.fromkeys(observed.hooks, FORBIDDEN)),
    "inputs": lambda observed: replace(observed, changed_at=dict.fromkeys(observed.changed_at, FORBIDDEN)),
}
"""Each source of evidence, as the observation has it after a failed read."""


def severity(observed):
    """0 to wait, read or decide; 1 to change an object; 2 to change the members; 3 to restore."""
    action = assess(observed).next
    of_kind = {ActionKind.DECIDE: 0, ActionKind.ADD_MEMBERS: 2, ActionKind.REPLACE: 2, ActionKind.RESTORE: 3}
    reads = {"diagnose", "plan", "describe", "logs", "get"}
    changes = any(reads.isdisjoint(command.split()) for command in action.remedy.commands)
    return of_kind.get(action.kind, int(changes))


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.tier("ci" if name in IN_CI else "all"))
        for name in recording.names()
    ],
)
def test_less_evidence_never_gives_a_more_drastic_step(name):
    for observed in recording.load(name):
        true = severity(observed)
        worse = {
            source: assess(without(observed)).next.remedy.sentence
            for source, without in WITHOUT.items()
            if without(observed) != observed and severity(without(observed)) > true
        }
        assert not worse, str(worse)

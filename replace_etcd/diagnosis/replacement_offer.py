"""Says whether a replacement may be advised: a new member could join, and a move or a wipe cures the volume. No I/O."""

import re
from collections.abc import Iterable, Mapping
from urllib.parse import urlsplit

from replace_etcd.diagnosis.advice.combined import advise
from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.changes.memory import is_autoscaled, shortfall_of
from replace_etcd.diagnosis.changes.template_proof import has_unproved_template
from replace_etcd.diagnosis.evidence.health import has_slow_disk
from replace_etcd.diagnosis.evidence.pod import Mark, blocking_taints
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.diagnosis.released_rollout import rollout_in
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.kubernetes.objects import Container, Pod
from replace_etcd.models.commands import Command, ours
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, Trait
from replace_etcd.models.remedy import Remedy

_MINOR = re.compile(r"(?:^|:)v?3\.(\d+)\.\d+[^/]*$")


def is_cured_by_move(member: MemberEvidence, cause: Cause | None) -> bool:
    """Whether the member has failed for a cause that another volume, perhaps on another node, does not have."""
    is_too_slow = cause is Cause.PROBE and has_slow_disk(member)  # the disk delays its start
    return is_too_slow or bool(cause and cause.has(Trait.OF_PLACE))


def with_offer(
    remedy: Remedy, observed: Observation, diagnosis: EtcdDiagnosis, which: Mapping[str, str]
) -> Remedy:
    """Add the move as an alternative, if only one member has a problem. `which` has the options that name this etcd."""
    affected = [*(member.pod for member in diagnosis.failed), *(doubt.pod for doubt in diagnosis.doubts)]
    if (
        len(affected) != 1
        or observed.unfinished_replacement
        or observed.unfinished_recovery
        or len(observed.members) < 3
        or not observed.stateful_set.claim_names(affected[0])
        or diagnosis.cluster_cause
        or diagnosis.root_cause
        or diagnosis.cure in (Cure.RESTORE, Cure.UNKNOWN)
    ):
        return remedy
    member = observed.member(affected[0])
    failed = diagnosis.of(member.name)
    if failed and failed.cause.has(Trait.OF_PLACE) and _fails_on_any_volume(observed, member):
        return remedy
    if is_cured_by_move(member, failed.cause) if failed else has_slow_disk(member):
        why, condition = "", "alternatively, if another volume is available"
    elif failed and failed.cause is Cause.NODE_DOWN and member.is_volume_lost:
        why = f"the volume of {member.name} needs that node, so the run waits for the node"
        condition = "if the node is gone for good"
    elif failed and failed.cause.cure is Cure.REPLACE and (taints := blocking_taints(member)):
        why = f"no new pod can start on the node of {member.name} until you remove the taint {taints}"
        condition = "if the taint has to stay"
    else:
        return remedy
    is_refused = _start_would_refuse(observed, member.name)
    if failed and failed.cause is Cause.VOLUME_FULL and not is_refused:
        remedy = _with_wipe(remedy, ours("start", **which, replica=member.name), member.name)
    if is_refused or (member.pod and len(member.pod.claim_names) > 1):  # `start` moves no pod with two claims
        return remedy
    command = ours("start", **which, replica=member.name, new_volume=True)
    move = f"move {member.name} to a new volume, and keep the old one"
    finding = incident_of(observed).findings.get(member.name)
    if finding and Mark.VOLUME_IS_GONE in finding.marks:
        return advise(move, command).otherwise(f"if that directory still exists somewhere, {remedy.action}")
    return remedy.because(why).otherwise([f"{condition}, {move}, with ", command])


def _with_wipe(expansion: Remedy, start: Command, pod: str) -> Remedy:
    """Nothing runs in the member's container, so only the run's own Pod can see which files fill the volume."""
    why = "the run measures the volume first, and removes no member unless the wipe frees enough room"
    patches = [command for step in expansion.advice.steps if not step.caption for command in step.commands]
    commands = [part for command in patches for part in (", with ", command)]
    return (
        advise(f"replace {pod}", start)
        .because(why)
        .otherwise([f"if the room is not enough, {expansion.action}", *commands])
    )


def _start_would_refuse(observed: Observation, pod: str) -> bool:
    """A move is a replacement, so `start` refuses an unproved template, a rollout, or too little memory here, too."""
    incident = incident_of(observed)
    if has_unproved_template(observed, incident.findings, pod) or rollout_in(incident).danger:
        return True
    return not is_autoscaled(observed) and bool(shortfall_of(observed, observed.stateful_set.template))


def _fails_on_any_volume(observed: Observation, member: MemberEvidence) -> bool:
    finding = incident_of(observed).findings.get(member.name)
    claims = observed.stateful_set.claim_names(member.name)
    mounts = member.own_container.mounts
    is_read_only = any(mount.is_read_only and f"{mount.name}-{member.name}" in claims for mount in mounts)
    return is_read_only or bool(finding and Mark.ON_ANY_VOLUME in finding.marks)


def why_release_cannot_join(
    etcd: Container, pods: Mapping[str, Pod], survivors: Mapping[str, MemberStatus]
) -> str:
    """Return a problem if the template's image is an older minor version than the cluster, which etcd cannot join.

    The image tag is trusted only if the survivors' tags match the versions that they report.
    """
    running = []
    for pod, status in survivors.items():
        reported = _minor(status.version)
        tagged = _minor(pods.get(pod, Pod()).find_container(etcd.name).image)
        if reported is None or reported != tagged:
            return ""
        running.append(reported)
    new = _minor(etcd.image)
    if new is None or not running or new >= min(running):
        return ""
    return (
        f"the template has {etcd.image}, and etcd 3.{new} cannot join a cluster of version 3.{min(running)}"
    )


def _minor(text: str) -> int | None:
    match = _MINOR.search(text)
    return int(match[1]) if match else None


def are_same_peers(urls: Iterable[str], others: Iterable[str]) -> bool:
    """Whether etcd would treat two lists of peer URLs as equal. It resolves names, so their spelling may differ."""
    return {*map(_endpoint, urls)} == {*map(_endpoint, others)}


def _endpoint(url: str) -> tuple[str, str, int | None]:
    """Under a headless Service, the first label of the host is the pod's name; the others are optional."""
    parts = urlsplit(url)
    host = parts.hostname or ""
    is_address = host.replace(".", "").isdigit() or ":" in host
    return parts.scheme, host if is_address else host.split(".")[0], parts.port

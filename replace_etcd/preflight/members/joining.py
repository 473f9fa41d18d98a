"""Preflight: checks that etcd will accept the new member, and that the new member can join the cluster. No I/O.

etcd refuses `member add` if a learner exists, if too few members are started or connected, or without root's
credentials; the checks of the survivors cover those cases. This module checks what follows from the member list and
from the etcd options in the pod template.
"""

import re
from collections import defaultdict

from replace_etcd.diagnosis.new_member import why_release_cannot_join
from replace_etcd.etcd import etcdctl
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.kubernetes.shapes.etcdctl_access import credentials_of
from replace_etcd.models.plan import Check, Member
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.request import JoinAs
from replace_etcd.preflight.facts import Manifest, ReplacedMember, Resumption, RootClient
from replace_etcd.preflight.procedure import PlannedProcedure

NAME = "member add"
EDIT = "correct the pod template, and set updateStrategy to OnDelete in the same patch, so that no survivor restarts"


def joins_as_learner(
    manifest: Manifest, procedure: PlannedProcedure, client: RootClient, version: str, wanted: JoinAs
) -> bool:
    """Whether replace-etcd adds the new member as a learner.

    It does not if the image adds the member, or if the member's status needs a login with a password, which a learner
    does not allow.
    """
    needs_password = credentials_of(manifest.etcd_container) or (client.is_running and client.password_key)
    is_possible = procedure.runs_learner or (procedure.joining.workflow_adds_member and not needs_password)
    return is_possible and etcdctl.joins_as_learner(version, wanted.value)


def check_member_names(listed: list[Member], replaced: ReplacedMember) -> list[Check]:
    """Report members that share a name. etcd allows that, but a replacement checks by name that a member is gone."""
    by_name: dict[str, list[Member]] = defaultdict(list)
    for member in listed:
        by_name[member.name].append(member)
    own = replaced.member
    if own.name and own.id not in {member.id for member in listed}:
        by_name[own.name].append(own)
    checks = []
    for name, members in by_name.items():
        if not name or len(members) == 1:
            continue
        both = " and ".join(
            f"{each.id or 'the new member'} at {', '.join(each.peer_urls)}" for each in members
        )
        evidence = f"the member list has the name {name} twice: {both}"
        restart = "restart the wrongly named pod with its own --name, but only once every member is healthy"
        if name == own.name:
            which = own.id or f"of {replaced.replica}"
            remedy = Remedy.of(f"replace member {which} by hand, by its id and peer URL").then(restart)
            checks.append(Check.refuse("member names", evidence, remedy))
        else:
            checks.append(Check.warn("member names", evidence, restart))
    return checks


def check_joining(
    manifest: Manifest,
    procedure: PlannedProcedure,
    replaced: ReplacedMember,
    resumption: Resumption,
    *,
    listed: list[Member],
    statuses: dict[str, MemberStatus],
) -> Check:
    """Check the name, the peer URLs, the options and the version with which the new member starts."""
    found = (
        _identity_problem(manifest, procedure, replaced, listed),
        _discovery_problem(manifest, procedure, replaced.replica),
        why_release_cannot_join(
            manifest.etcd_container,
            manifest.pods,
            {survivor.pod: statuses[survivor.pod] for survivor in replaced.survivors},
        ),
    )
    if problems := [each for each in found if each]:
        return resumption.refuse_unless_removed(NAME, problems, EDIT)
    return Check.ok(NAME, "the template gives the new member its own peer URL, and lets it join")


def _identity_problem(
    manifest: Manifest, procedure: PlannedProcedure, replaced: ReplacedMember, listed: list[Member]
) -> str:
    """Check the name and the peer URL: etcd takes the ID of the member that has its URL in `--initial-cluster`."""
    name = _option(manifest, replaced.replica, "name")
    cluster = _option(manifest, replaced.replica, "initial-cluster")
    entries = [entry.strip().partition("=") for entry in cluster.split(",")] if name and cluster else []
    urls = {url for each, _, url in entries if each == name}
    if entries and not urls and not procedure.runs_learner:
        return f"{replaced.replica} starts with the name {name}, which --initial-cluster lacks"
    survivors = {survivor.member_id for survivor in replaced.survivors}
    for member in listed:
        taken = ", ".join({*urls, *replaced.member.peer_urls} & {*member.peer_urls})
        if taken and member.id in survivors:
            return f"{replaced.replica} starts with the peer URL {taken}, which member {member.id} has"
    return ""


def _discovery_problem(manifest: Manifest, procedure: PlannedProcedure, replica: str) -> str:
    if not procedure.joining.workflow_adds_member or not _option(manifest, replica, "discovery"):
        return ""
    return "the template has --discovery, with which etcd joins no existing cluster"


def _option(manifest: Manifest, replica: str, name: str) -> str:
    """Return an etcd option of the new pod; empty if it is not set, or if a script computes its value."""
    value = manifest.objects.option_of(replica, name)
    return "" if re.search(r"[$`]", value) else value

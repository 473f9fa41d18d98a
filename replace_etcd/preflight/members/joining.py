"""Preflight: checks that etcd will accept the new member, and that the new member can join the cluster. No I/O.

etcd refuses `member add` if a learner exists, if too few members are started or connected, or without root's
credentials; the checks of the survivors cover those cases. This module checks what follows from the member list and
from the etcd options in the pod template.
"""

import re
from collections import defaultdict

from replace_etcd.kubernetes.shapes.pod_template import container_index
from replace_etcd.models.plan import Member
from replace_etcd.preflight.state import PreflightState, refuse_unless_removed

NAME = "member add"
EDIT = "correct the pod template, and set updateStrategy to OnDelete in the same patch, so that no survivor restarts"
_MINOR = re.compile(r"(?:^|:)v?3\.(\d+)\.\d+[^/]*$")


def check_member_names(state: PreflightState) -> None:
    """Report members that share a name. etcd allows that, but a replacement checks by name that a member is gone."""
    by_name: dict[str, list[Member]] = defaultdict(list)
    for member in state.members:
        by_name[member.name].append(member)
    own = state.failed_member
    if own.name and own.id not in {member.id for member in state.members}:
        by_name[own.name].append(own)
    for name, members in by_name.items():
        if not name or len(members) == 1:
            continue
        listed = " and ".join(
            f"{each.id or 'the new member'} at {', '.join(each.peer_urls)}" for each in members
        )
        evidence = f"the member list has the name {name} twice: {listed}"
        remedy = "once every member is healthy, restart the pod that has the wrong name with its own --name"
        if name == own.name:
            way_out = (
                f"replace member {own.id or 'of ' + state.replica} by hand, by its id and peer URL; {remedy}"
            )
            state.findings.refuse("member names", evidence, way_out)
        else:
            state.findings.warn("member names", evidence, remedy)


def check_joining(state: PreflightState) -> None:
    """Check the names, the peer URLs, and the options and the version with which the new member starts."""
    check_member_names(state)
    found = (_identity_problem(state), _discovery_problem(state), _version_problem(state))
    if problems := [each for each in found if each]:
        refuse_unless_removed(state, NAME, "; ".join(problems), EDIT)
    else:
        state.findings.ok(NAME, "the template gives the new member its own peer URL, and lets it join")


def _identity_problem(state: PreflightState) -> str:
    """Return the problem with the new member's name or peer URL; empty if there is none.

    etcd looks up its `--name` in `--initial-cluster`, and takes the ID of the member that has this peer URL.
    """
    name, cluster = _option(state, "name"), _option(state, "initial-cluster")
    entries = [entry.strip().partition("=") for entry in cluster.split(",")] if name and cluster else []
    urls = {url for each, _, url in entries if each == name}
    if entries and not urls and not state.runs_learner:
        return f"{state.replica} starts with the name {name}, which --initial-cluster lacks"
    survivors = {survivor.member_id for survivor in state.survivors}
    for member in state.members:
        taken = ", ".join({*urls, *state.failed_member.peer_urls} & {*member.peer_urls})
        if taken and member.id in survivors:
            return f"{state.replica} starts with the peer URL {taken}, which member {member.id} has"
    return ""


def _discovery_problem(state: PreflightState) -> str:
    if not state.joining.workflow_adds_member or not _option(state, "discovery"):
        return ""
    return "the template has --discovery, with which etcd joins no existing cluster"


def _version_problem(state: PreflightState) -> str:
    """Return a problem if the template's image is an older minor version than the cluster, which etcd cannot join.

    The image tag is trusted only if the survivors' tags match the versions that they report.
    """
    running = []
    for survivor in state.survivors:
        spec, minor = state.pods[survivor.pod]["spec"], _minor(state.statuses[survivor.pod].version)
        tagged = _minor(spec["containers"][container_index(spec, state.container)]["image"])
        if minor is None or minor != tagged:
            return ""
        running.append(minor)
    image = state.etcd_container["image"]
    new = _minor(image)
    if new is None or not running or new >= min(running):
        return ""
    return f"the template has {image}, and etcd 3.{new} cannot join a cluster of version 3.{min(running)}"


def _minor(text: str) -> int | None:
    match = _MINOR.search(text)
    return int(match[1]) if match else None


def _option(state: PreflightState, name: str) -> str:
    """Return an etcd option of the new pod; empty if it is not set, or if a script computes its value."""
    value = state.objects.option_of(state.replica, name)
    return "" if re.search(r"[$`]", value) else value

"""Preflight: checks that the member list, the pods and the template's `--initial-cluster` agree. No I/O."""

from urllib.parse import urlsplit

from replace_etcd.diagnosis.membership import initial_cluster_of, peer_urls_of
from replace_etcd.diagnosis.next_action import runs_learners
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import belongs_to
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.shapes.config_maps import ORIGIN
from replace_etcd.kubernetes.shapes.pod_template import container_index, option
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Member
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState

_VARIABLE = "ETCD_INITIAL_CLUSTER"


def command_for_people(state: PreflightState, arguments: list[str]) -> str:
    """Return the shell line with which a person runs `etcdctl` in a healthy pod."""
    return EtcdClient(state.tools).by_hand(state, next(iter(state.statuses)), arguments)


def listed_by_template(state: PreflightState) -> Member:
    """Return the member, without an id, as the pod of the replica would name it."""
    objects, pod = state.objects, state.replica
    name, client_urls = objects.option_of(pod, "name") or pod, objects.option_of(pod, "advertise-client-urls")
    return Member(
        id="",
        name=name,
        peer_urls=peer_urls_of(objects, pod, name, state.members),
        client_urls=client_urls.split(",") if client_urls else [],
    )


def initial_cluster_then(state: PreflightState) -> str:
    """Return the `--initial-cluster` with which the replica's new member starts."""
    return _as_flag(_members_after_adding(state))


def check_initial_cluster(state: PreflightState) -> None:
    """Check that `--initial-cluster` names exactly the members that are listed once the new member is added.

    Otherwise the new member does not start. etcd compares the peer URLs, and resolves them if the texts differ.
    """
    if state.resume is not None and state.resume.step is Phase.RESTORING:
        return
    name, listed = "--initial-cluster", _members_after_adding(state)
    if state.in_place and runs_learners(state.objects):
        state.findings.ok(name, "the learner Pod names the members that are listed")
        return
    given = initial_cluster_of(state.objects, state.replica)
    if not given and not state.joining.workflow_adds_member:
        state.findings.ok(name, "left to the image")
        return
    if not given:
        evidence = f"container {state.container} has no readable --initial-cluster, so it was not compared"
        state.findings.warn(name, evidence, f"check that it is {_as_flag(listed)}")
        return
    wanted, found = {url for _, url in listed}, {url for _, url in given}
    if {_endpoint(url) for url in wanted} == {_endpoint(url) for url in found}:
        state.findings.ok(name, f"names the {len(listed)} members that are listed")
        return
    more, fewer = ", ".join(sorted(found - wanted)), ", ".join(sorted(wanted - found))
    parts = [f"names {more}, not in the member list" if more else "", f"lacks {fewer}" if fewer else ""]
    evidence = f"{' and '.join(part for part in parts if part)}: the new member would not start"
    state.findings.refuse(name, evidence, _set_initial_cluster(state, _as_flag(listed)))


def _set_initial_cluster(state: PreflightState, value: str) -> WayOut:
    """Return the remedy that corrects `--initial-cluster` where it is set. Members with data ignore the option."""
    found, spec = state.stateful_set, state.stateful_set["spec"]["template"]["spec"]
    index, old = container_index(spec, state.container), option(state.etcd_container, "initial-cluster") or ""
    in_command_line = [
        [tested(path, word), replaced(path, word.replace(old, value))]
        for field in ("command", "args")
        for position, word in enumerate(spec["containers"][index].get(field) or [])
        if old in word and (path := f"/spec/template/spec/containers/{index}/{field}/{position}")
    ]
    variable = next((each for each in state.etcd_container["env"] if each["name"] == _VARIABLE), None)
    sentence = f"set --initial-cluster={value}"
    if variable and (origin := variable.get(ORIGIN)):
        change = None if origin.is_file else {"data": {origin.key: value}}
        commands = kubectl_commands.edit_config_map(found, origin.config_map, change)
    elif variable:
        commands = [
            kubectl_commands.edit_container(found, state.container, env=[{"name": _VARIABLE, "value": value}])
        ]
    elif len(in_command_line) == 1:
        commands = [kubectl_commands.edit_template(found, in_command_line[0])]
    else:
        commands = kubectl_commands.edit_by_hand(found)
    return state.way_to_edit(sentence, *commands)


def _members_after_adding(state: PreflightState) -> list[tuple[str, str]]:
    """Return the name and peer URL of every member that will be listed once the new member is added."""
    own = state.failed_member
    others = [each for each in state.members if each.id != own.id and not belongs_to(each, state.replica)]
    members = [*others, own.model_copy(update={"name": own.name or state.replica})]
    return sorted((member.name, url) for member in members for url in member.peer_urls)


def _as_flag(members: list[tuple[str, str]]) -> str:
    return ",".join(f"{name}={url}" for name, url in members)


def _endpoint(url: str) -> tuple[str, str, int | None]:
    """Under a headless Service, the first label of the host is the pod's name; the others are optional."""
    parts = urlsplit(url)
    host = parts.hostname or ""
    is_address = host.replace(".", "").isdigit() or ":" in host
    return parts.scheme, host if is_address else host.split(".")[0], parts.port

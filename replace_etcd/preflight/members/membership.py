"""Preflight: checks that the member list, the pods and the template's `--initial-cluster` agree. No I/O."""

from replace_etcd.diagnosis.new_member import are_same_peers
from replace_etcd.diagnosis.repair.membership import initial_cluster_of, peer_urls_of
from replace_etcd.etcd.etcdctl import belongs_to
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.shapes.config_maps import origin_of
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.models.plan import Check, Member
from replace_etcd.models.remedy import Remedy
from replace_etcd.preflight.facts import Manifest, ReplacedMember
from replace_etcd.preflight.procedure import PlannedProcedure

_VARIABLE = "ETCD_INITIAL_CLUSTER"
NAME = "--initial-cluster"


def listed_by_template(manifest: Manifest, listed: list[Member], pod: str) -> Member:
    """Return the member that this pod's options describe. Its ID is empty."""
    objects = manifest.objects
    name = objects.option_of(pod, "name") or pod
    client_urls = objects.option_of(pod, "advertise-client-urls")
    return Member(
        id="",
        name=name,
        peer_urls=peer_urls_of(objects, pod, name, listed),
        client_urls=client_urls.split(",") if client_urls else [],
    )


def initial_cluster_then(listed: list[Member], replaced: ReplacedMember) -> str:
    """Return the `--initial-cluster` with which the replica's new member starts."""
    return _as_flag(_members_after_adding(listed, replaced))


def check_initial_cluster(
    manifest: Manifest, procedure: PlannedProcedure, listed: list[Member], replaced: ReplacedMember
) -> Check:
    """Check that `--initial-cluster` names exactly the members that are listed once the new member is added.

    Otherwise the new member does not start. etcd compares the peer URLs, and resolves them if the texts differ.
    """
    if procedure.has_learner_pods(manifest.objects):
        return Check.ok(NAME, "the learner Pod names the members that are listed")
    needed = _members_after_adding(listed, replaced)
    given = initial_cluster_of(manifest.objects, replaced.replica)
    if not given and not procedure.joining.workflow_adds_member:
        return Check.ok(NAME, "left to the image")
    if not given:
        evidence = f"container {manifest.container} has no readable --initial-cluster, so it was not compared"
        return Check.warn(NAME, evidence, f"check that it is {_as_flag(needed)}")
    needed_urls = {url for _, url in needed}
    given_urls = {url for _, url in given}
    if are_same_peers(needed_urls, given_urls):
        return Check.ok(NAME, f"names the {len(needed)} members that are listed")
    surplus = ", ".join(sorted(given_urls - needed_urls))
    lacking = ", ".join(sorted(needed_urls - given_urls))
    parts = [
        f"names {surplus}, not in the member list" if surplus else "",
        f"lacks {lacking}" if lacking else "",
    ]
    evidence = f"{' and '.join(part for part in parts if part)}: the new member would not start"
    return Check.refuse(NAME, evidence, remedy_to_set_initial_cluster(manifest, _as_flag(needed)))


def remedy_to_set_initial_cluster(manifest: Manifest, value: str) -> Remedy:
    """Return the remedy that corrects `--initial-cluster` where it is set. Members with data ignore the option."""
    stateful_set = manifest.stateful_set
    index = stateful_set.template.container_index(manifest.container)
    old = etcd_options(manifest.etcd_container).stated("initial-cluster")
    in_command_line = [
        [tested(path, word), replaced(path, word.replace(old, value))]
        for field in ("command", "args")
        for position, word in enumerate(stateful_set.template.containers[index].words(field))
        if old in word and (path := f"/spec/template/spec/containers/{index}/{field}/{position}")
    ]
    variable = next(
        (variable for variable in manifest.etcd_container.env if variable.name == _VARIABLE), None
    )
    if variable and (origin := origin_of(variable)):
        change = None if origin.is_file else {"data": {origin.key: value}}
        commands = kubectl_commands.edit_config_map(stateful_set, origin.config_map, change)
    elif variable:
        commands = [
            kubectl_commands.edit_container(
                stateful_set, manifest.container, env=[{"name": _VARIABLE, "value": value}]
            )
        ]
    elif len(in_command_line) == 1:
        commands = [kubectl_commands.edit_template(stateful_set, in_command_line[0])]
    else:
        commands = kubectl_commands.edit_by_hand(stateful_set)
    return manifest.remedy_to_edit(f"set --initial-cluster={value}", *commands)


def _members_after_adding(listed: list[Member], replaced: ReplacedMember) -> list[tuple[str, str]]:
    own = replaced.member
    others = [member for member in listed if member.id != own.id and not belongs_to(member, replaced.replica)]
    members = [*others, own.model_copy(update={"name": own.name or replaced.replica})]
    return sorted((member.name, url) for member in members for url in member.peer_urls)


def _as_flag(members: list[tuple[str, str]]) -> str:
    return ",".join(f"{name}={url}" for name, url in members)

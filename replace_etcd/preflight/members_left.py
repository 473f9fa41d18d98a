"""Preflight: refuses an etcd in which most pods have no member any more, and says how to add the members again.

Where `recover` cannot add them, as with data in an emptyDir, the refusal has the commands for one member. The start
scripts of an image cannot add it: they wait for a majority of the pods, or add a voter, which takes the quorum from a
single member until the voter has started. So one pod starts etcd without the scripts, as a learner.
"""

import shlex

from replace_etcd.diagnosis.repair.membership import WHICH_DATA, recovery_adds_members
from replace_etcd.etcd.etcdctl import belongs_to
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.kubernetes.shapes.known_shapes import REMOVAL_MARKER, usual_start
from replace_etcd.models.commands import Command
from replace_etcd.models.plan import Check, Member
from replace_etcd.models.remedy import Remedy
from replace_etcd.preflight.facts import Manifest, Members, ReplacedMember
from replace_etcd.preflight.members.membership import initial_cluster_then, listed_by_template

NAME = "members that have left"
BY_HAND = (
    WHICH_DATA.then("add one member with `etcdctl member add --learner`")
    .then("move that member's old data aside")
    .then("start its pod with the options that etcdctl prints, and with updateStrategy OnDelete")
    .then("promote the learner")
    .then_start_again()
)
PROMOTION_TRIES = 150


def first_to_return(manifest: Manifest, listed: list[Member], left: list[str]) -> ReplacedMember:
    """Return the pod that comes back first: a pod whose learner is listed already, or else the first that has left."""
    begun = [pod for pod in left if _is_listed(pod, listed)]
    replica = (begun or left)[0]
    return ReplacedMember(replica, listed_by_template(manifest, listed, replica))


def refuse_members_left(
    manifest: Manifest, members: Members, first: ReplacedMember, left: list[str], *, has_known_scripts: bool
) -> Check:
    """Refuse because, without the pods `left`, the voters are no majority of the pods."""
    remedy = BY_HAND
    if recovery_adds_members(manifest.stateful_set, manifest.etcd_container):
        remedy = members.advice
    elif has_known_scripts and first.member.peer_urls:
        remedy = remedy_to_add_as_learner(manifest, members, first)
    evidence = (
        f"etcd has a quorum in {', '.join(members.statuses)}, but no voting member in {', '.join(left)}"
    )
    return Check.refuse(NAME, evidence, remedy)


def remedy_to_add_as_learner(manifest: Manifest, members: Members, first: ReplacedMember) -> Remedy:
    """Return the remedy for one pod. `member add` comes first: it fails if the pod has become a member meanwhile."""
    found = manifest.stateful_set
    add = ["member", "add", first.member.name, "--learner", f"--peer-urls={','.join(first.member.peer_urls)}"]
    script = _start_script(manifest, members, first)
    commands = [
        *([] if _is_listed(first.replica, members.listed) else [members.command_for_people(add)]),
        kubectl_commands.edit_container(found, manifest.container, command=["bash", "-c", script]),
        kubectl_commands.delete_pod(manifest.namespace, first.replica),
        _promotion(members, first.member),
        kubectl_commands.edit_container(
            found, manifest.container, command=manifest.etcd_container.command or None
        ),
    ]
    is_lost = data_ends_with_pod(manifest.pods.get(first.replica), manifest.container)
    old_data = "is deleted with its emptyDir" if is_lost else "stays on its volume"
    join = Remedy.of(
        f"let {first.replica} join as a learner", *commands, why=f"the old data of {first.replica} {old_data}"
    )
    return (
        WHICH_DATA.followed_by(join)
        .then("start again for the next pod")
        .then(kubectl_commands.strategy_afterwards(found))
    )


def _is_listed(pod: str, listed: list[Member]) -> bool:
    return any(belongs_to(member, pod) for member in listed)


def _start_script(manifest: Manifest, members: Members, first: ReplacedMember) -> str:
    """Return a script that starts the returning pod's etcd on an empty directory, and every other pod as before."""
    # The index makes the old directory's name unique, so that a restart of the container does not move the new data.
    index = max(status.raft_index for status in members.statuses.values())
    initial_cluster = initial_cluster_then(members.listed, first)
    return "; ".join(
        [
            "set -eu",
            f'[ "$HOSTNAME" = {first.replica} ] || exec {shlex.join(usual_start(manifest.etcd_container))}',
            f"data=$ETCD_DATA_DIR old=$ETCD_DATA_DIR.left-{index}",
            '[ -e "$old" ] || { mkdir -p "$data"; mv "$data" "$old"; }',
            f'rm -f "${{data%/*}}/{REMOVAL_MARKER}"',
            "unset ETCD_ROOT_PASSWORD",  # etcd logs the variables that it does not know
            f"export ETCD_INITIAL_CLUSTER_STATE=existing ETCD_INITIAL_CLUSTER={initial_cluster}",
            "exec etcd",
        ]
    )


def _promotion(members: Members, learner: Member) -> Command:
    """Return the command that retries the promotion, which etcd refuses until the learner is in sync."""
    promotion = members.command_for_people(["member", "promote"])
    promote = shlex.join(promotion.words)
    listing = shlex.join(members.command_for_people(["member", "list"]).words)
    own = shlex.quote(learner.peer_urls[0])
    script = (
        f'for _ in {{1..{PROMOTION_TRIES}}}; do {promote} "$({listing} | grep -F {own} | cut -d, -f1)" && exit;'
        " sleep 2; done; exit 1"
    )
    return promotion.model_copy(update={"words": ["bash", "-c", script]})

"""Preflight: refuses a cluster that most of its members have left, and says how they come back.

Where `recover` cannot add them, as with data in an emptyDir, the refusal has the commands for one member. The start
scripts of an image cannot add it: they wait for a majority of the pods, or add a voter, which takes the quorum from a
single member until the voter has started. So one pod starts etcd without the scripts, as a learner.
"""

import shlex

from replace_etcd.diagnosis.membership import WHICH_DATA, recovery_adds_members
from replace_etcd.etcd.etcdctl import belongs_to
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.kubernetes.shapes.known_shapes import REMOVAL_MARKER, usual_start
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.members import membership
from replace_etcd.preflight.state import PreflightState

NAME = "members that have left"
BY_HAND = (
    f"{WHICH_DATA}. Then add one member with `etcdctl member add --learner`, move its old data aside, start its pod"
    " with the options that etcdctl prints and with updateStrategy OnDelete, promote the learner, and start again"
)
PROMOTION_TRIES = 150


def refuse_members_left(state: PreflightState, left: list[str], *, has_known_scripts: bool) -> None:
    """Refuse because, without the pods `left`, the voters are no majority of the pods."""
    state.statuses = {pod: status for pod, status in state.statuses.items() if pod not in left}
    begun = [pod for pod in left if any(belongs_to(member, pod) for member in state.members)]
    state.replica = (begun or left)[0]
    state.failed_member = membership.listed_by_template(state)
    way_out: WayOut | str = BY_HAND
    if recovery_adds_members(state.stateful_set, state.etcd_container):
        way_out = state.advice
    elif has_known_scripts and state.failed_member.peer_urls:
        way_out = _add_as_learner(state, is_listed=bool(begun))
    evidence = f"etcd has a quorum in {', '.join(state.statuses)}, but no voting member in {', '.join(left)}"
    state.findings.refuse(NAME, evidence, way_out, fatal=True)


def _add_as_learner(state: PreflightState, *, is_listed: bool) -> WayOut:
    """`member add` comes first, because it fails if the pod has become a member since the plan."""
    member, found, container = state.failed_member, state.stateful_set, state.etcd_container
    add = ["member", "add", member.name, "--learner", f"--peer-urls={','.join(member.peer_urls)}"]
    commands = [
        *([] if is_listed else [membership.command_for_people(state, add)]),
        kubectl_commands.edit_container(found, state.container, command=["bash", "-c", _start_script(state)]),
        kubectl_commands.delete_pod(state.namespace, state.replica),
        _promotion(state),
        kubectl_commands.edit_container(found, state.container, command=container.get("command")),
    ]
    is_lost = data_ends_with_pod(state.pods.get(state.replica), state.container)
    old_data = "is deleted with its emptyDir" if is_lost else "stays on its volume"
    sentence = f"{WHICH_DATA}. Then let {state.replica} join as a learner; its old data {old_data}"
    afterwards = ", ".join(filter(None, ["start again for the next pod", kubectl_commands.afterwards(found)]))
    return WayOut(sentence=sentence, commands=commands, afterwards=afterwards)


def _start_script(state: PreflightState) -> str:
    """Return a script that starts the one pod on an empty directory, once, and any other pod as before."""
    index = max(status.raft_index for status in state.statuses.values())
    return "; ".join(
        [
            "set -eu",
            f'[ "$HOSTNAME" = {state.replica} ] || exec {shlex.join(usual_start(state.etcd_container))}',
            f"data=$ETCD_DATA_DIR old=$ETCD_DATA_DIR.left-{index}",
            '[ -e "$old" ] || { mkdir -p "$data"; mv "$data" "$old"; }',
            f'rm -f "${{data%/*}}/{REMOVAL_MARKER}"',
            "unset ETCD_ROOT_PASSWORD",  # etcd logs the variables that it does not know
            f"export ETCD_INITIAL_CLUSTER_STATE=existing ETCD_INITIAL_CLUSTER={membership.initial_cluster_then(state)}",
            "exec etcd",
        ]
    )


def _promotion(state: PreflightState) -> str:
    """Return the command that retries the promotion, which etcd refuses until the learner is in sync."""
    in_pod, _, listing = membership.command_for_people(state, ["member", "list"]).partition(" -- ")
    promote = membership.command_for_people(state, ["member", "promote"]).partition(" -- ")[2]
    own = shlex.quote(state.failed_member.peer_urls[0])
    script = (
        f'for _ in {{1..{PROMOTION_TRIES}}}; do {promote} "$({listing} | grep -F {own} | cut -d, -f1)" && exit;'
        " sleep 2; done; exit 1"
    )
    return f"{in_pod} -- bash -c {shlex.quote(script)}"

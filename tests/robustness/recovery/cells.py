"""The cells of a recovery's fault matrix: each step, on the path that reaches it, times each fault.

To add a step, add a line to `STEPS`. The line names the requests that the faults hit, as regular expressions for
`METHOD PATH` or for the command of an exec. If it names several, the faults are spread over them.
"""

import re
from dataclasses import dataclass
from enum import StrEnum

from tests.robustness.cells import Cell, Effect, Fault, Row, Scenario, Way
from tests.support.faults.proxy import command_of


class Path(StrEnum):
    """The path along which a recovery is steered."""

    RESTORE = "restore"
    HELD = "hold"
    """Somebody scales etcd up right before the switch, and then abandons the run that holds."""
    LOST_NODE = "lost node"
    BACK = "rollback"
    """The last step before the switch is forbidden."""
    UNDO = "undo"
    DELETE = "delete old data"
    ADD = "addition"
    """One member has left, and the others have a quorum."""
    ADD_BACK = "rollback of an addition"
    """The start of the learner is forbidden."""


SWITCH, LAST_BEFORE_THE_SWITCH = "switch_data", "confirm_source"
FORBIDDEN = {Path.BACK: LAST_BEFORE_THE_SWITCH, Path.ADD_BACK: "start_learner"}
READ, PATCH_SET = "GET .*/statefulsets", "PATCH .*/statefulsets"
CREATE_POD, PATCH_POD, DELETE_POD = "POST .*/pods", "PATCH .*/pods", "DELETE .*/pods"
START_MEMBERS = (CREATE_POD, PATCH_SET, PATCH_POD)
EXCHANGE = ("/exchanged",)
STEPS = {
    Path.RESTORE: {
        "plan_recovery": (READ, "endpoint status"),
        "claim_recovery_record": ("POST .*/configmaps",),
        "examine_data": (CREATE_POD, "snapshot (save|restore) /"),
        "keep_source_snapshot": ("^cat ",),
        "restore_beside_old_data": ("snapshot restore /", r'mv "\$1" "\$work/new"'),
        "confirm_lost_quorum": (READ,),
        "stop_clients": (PATCH_SET,),
        "stop_members": (PATCH_SET, DELETE_POD),
        LAST_BEFORE_THE_SWITCH: ("md5sum",),
        SWITCH: EXCHANGE,
        "delete_recovery_pods": (DELETE_POD,),
        "start_members": START_MEMBERS,
        "verify_recovery": (" put /", " del /"),
        "start_clients": (PATCH_SET,),
        "delete_recovery_record": ("DELETE .*/configmaps",),
    },
    Path.HELD: {"note_recovery_reason": ("PUT .*/configmaps",)},
    Path.LOST_NODE: {
        "renew_lost_volumes": ("DELETE .*/persistentvolumeclaims", "POST .*/persistentvolumeclaims")
    },
    Path.BACK: {
        "discard_restored_data": ("switched already",),
        "delete_recovery_pods": (DELETE_POD,),
        "start_members": START_MEMBERS,
        "start_clients": (PATCH_SET,),
        "delete_recovery_record": ("DELETE .*/configmaps",),
    },
    Path.UNDO: {"find_kept_data": (CREATE_POD, "for kept in"), SWITCH: EXCHANGE},
    Path.DELETE: {"delete_kept_data": (r'rm -rf "\$\{work',)},
    Path.ADD: {
        "examine_departed_data": (CREATE_POD, "od -An"),
        "stop_departed_pods": (PATCH_SET, PATCH_POD),
        "confirm_departed_data": ("md5sum",),
        "add_learner": ("member add", *EXCHANGE),
        "start_learner": (PATCH_POD,),
        "promote_learner": ("member promote",),
        "verify_added_members": ("endpoint status",),
        "release_departed_pods": (PATCH_SET,),
    },
    Path.ADD_BACK: {
        "remove_learner": ("member remove", *EXCHANGE),
        "delete_recovery_pods": (DELETE_POD,),
        "release_departed_pods": (PATCH_POD, PATCH_SET),
        "delete_recovery_record": ("DELETE .*/configmaps",),
    },
    Way.INTERRUPTED: {"take_over_recovery": ("PUT .*/configmaps",)},
}
FAULTS = (
    *(Fault.FAILS, Fault.LOST, Fault.KILLED, Fault.TWIN, Fault.CANCELLED),
    *(Fault.TERMINATED, Fault.JANITOR, Fault.RESET, Fault.HTTP_403, Fault.DROPPED),
)
"""The other faults test the Kubernetes client, which a recovery shares with a replacement."""
ALSO_PASSES = {Path.HELD: Path.RESTORE, Path.LOST_NODE: Path.RESTORE, Path.BACK: Path.RESTORE}
"""A run on one of these paths also takes cells of the other path."""


@dataclass(frozen=True)
class Step(Row):
    """A row whose requests are declared, since a recorded run would take minutes."""

    requests: tuple[str, ...] = ()

    def is_hit(self, fault, call):
        """Whether this fault is meant for this request."""
        requests = [each for each in self.requests if fault is not Fault.DROPPED or _is_command(each)]
        text = " ".join(command_of(call)) if call.is_exec else f"{call.method} {call.path}"
        is_meant = re.search(requests[FAULTS.index(fault) % len(requests)], text)
        return call.activity == self.activity and not call.is_watch and bool(is_meant)


def _is_command(request):
    return not re.match("[A-Z]+ ", request)


def _step(path, name):
    names = list(STEPS[path])
    is_reversible = path in (Path.DELETE, Path.ADD) or (
        SWITCH in names and names.index(name) < names.index(SWITCH)
    )
    is_after_the_switch = SWITCH in names[: names.index(name)]
    return Step(
        way=path,
        activity=name,
        place=names.index(name),
        effect=Effect.CHANGE,
        has_exec=any(map(_is_command, STEPS[path][name])),
        can_roll_back=is_reversible,
        is_last=name == "delete_recovery_record",
        # These steps also run in the rollback with which a run begins after a termination.
        begin=FORBIDDEN.get(path, SWITCH if is_after_the_switch else ""),
        requests=STEPS[path][name],
    )


ROWS = [_step(path, name) for path, steps in STEPS.items() for name in steps]


def next_scenario(path, left, *, ends):
    """Return one of the cells that are left for each step that a run on this path passes; None if the path has none.

    With `ends`, the last cell is one that may end the run before the switch.
    """
    own = [cell for cell in left if cell.row.way is path and cell.may_end == ends]
    if not own:
        return None
    chosen = own[:1]
    for cell in left:
        row = cell.row
        is_passed = row.way is path or (
            row.way is ALSO_PASSES.get(path) and (path is not Path.BACK or row.can_roll_back)
        )
        is_in_time = not ends or row.place < chosen[0].row.place
        if (
            is_passed
            and is_in_time
            and not cell.may_end
            and not any(_excludes(each, cell) for each in chosen)
        ):
            chosen.append(cell)
    return Scenario(path, tuple(sorted(chosen, key=lambda cell: ROWS.index(cell.row))))


def _excludes(one: Cell, other: Cell) -> bool:
    """A step gets one fault in a run, and Temporal takes a second cancel for the first."""
    return one.row.activity == other.row.activity or one.fault is other.fault is Fault.CANCELLED

"""The shards of `make test-all`; docs/contributors/tests.md says what each has.

The tests on real nodes run one after another, and mostly wait. So a shard has other tests beside them.
"""

ROW = "lab/disturbances/test_table.py::test_row["
SHARDS = {
    1: (
        "nodes/test_recovery.py",
        "lab/e2e/test_recovery",
        "lab/e2e/test_restore",
        "lab/e2e/test_members_left",
        "lab/e2e/test_scaled_up",
    ),
    2: (
        *("nodes/test_recovery.py::test_two_destroyed", "nodes/test_members_left"),
        *(
            "lab/attacks/test_etcd",
            "lab/attacks/test_late",
            "lab/attacks/test_nodes",
            "lab/attacks/test_resume",
        ),
    ),
    3: (
        *("nodes/test_situations", "lab/attacks/"),
        *(
            "lab/e2e/test_etcd_releases",
            "lab/e2e/test_refusals",
            "lab/e2e/test_snapshot",
            "lab/e2e/test_utility_image",
        ),
    ),
    4: ("nodes/test_volume", "nodes/test_rollout", "lab/e2e/"),
    5: (
        *("nodes/test_without_claim", "nodes/test_new_pod"),
        *(
            "lab/e2e/test_by_hand",
            "lab/e2e/test_hosted_shapes",
            "lab/e2e/test_rbac",
            "lab/e2e/test_whole_node",
        ),
    ),
    6: (
        *("nodes/test_recovery_without_claim", "nodes/test_recovery_after_rename", "nodes/test_install"),
        *(
            "lab/e2e/test_api_server",
            "lab/e2e/test_new_volume",
            "lab/e2e/test_move",
            "lab/e2e/test_diagnose",
            "lab/e2e/test_remedies",
        ),
    ),
    7: ("lab/matrix/recovery/",),
    8: ("lab/matrix/recovery/test_matrix.py::test_every_cell_is_clean[rollback",),
    9: ("nodes/test_recovery_volumes", "lab/matrix/", "lab/explorer/", "lab/power_cut/"),
    10: ("", "lab/matrix/recovery/test_matrix.py::test_every_cell_is_clean[password"),
    11: (
        *("nodes/test_kubernetes_releases", "nodes/test_attached_volumes", "lab/e2e/test_root_password"),
        "lab/matrix/recovery/test_matrix.py::test_every_cell_is_clean[sound",
    ),
    12: ("nodes/on_call/",),
    13: tuple(f"{ROW}{name}" for name in ("in place", "runbook", "restore")),
    14: tuple(f"{ROW}{name}" for name in ("undo", "delete old data", "add members")),
    15: tuple(f"{ROW}{name}" for name in ("start pods", "update peer urls", "set password")),
    16: ("nodes/test_argo_cd", "lab/disturbances/"),
}
"""The beginnings of test ids, without `tests/`. A test belongs to the shard with the longest beginning that fits."""


def shard_of(nodeid):
    name = nodeid.removeprefix("tests/")
    return max(
        (len(start), shard) for shard, starts in SHARDS.items() for start in starts if name.startswith(start)
    )[1]

"""The shards of `make test-all`; docs/reliability.md says what each has.

The tests on real nodes run one after another, and mostly wait. So a shard has other tests beside them.
"""

SHARDS = {
    1: (
        "nodes/test_recovery.py",
        "e2e/test_recovery",
        "e2e/test_restore",
        "e2e/test_members_left",
        "e2e/test_scaled_up",
    ),
    2: (
        *("nodes/test_recovery.py::test_two_destroyed", "nodes/test_members_left"),
        *("attacks/test_etcd", "attacks/test_late", "attacks/test_nodes", "attacks/test_resume"),
    ),
    3: (
        *("nodes/test_situations", "attacks/"),
        *("e2e/test_etcd_releases", "e2e/test_refusals", "e2e/test_snapshot", "e2e/test_utility_image"),
    ),
    4: ("nodes/test_volume", "nodes/test_rollout", "e2e/"),
    5: (
        *("nodes/test_without_claim", "nodes/test_new_pod"),
        *("e2e/test_by_hand", "e2e/test_hosted_shapes", "e2e/test_rbac", "e2e/test_whole_node"),
    ),
    6: (
        *("nodes/test_recovery_without_claim", "nodes/test_recovery_after_rename", "nodes/test_install"),
        *(
            "e2e/test_api_server",
            "e2e/test_new_volume",
            "e2e/test_move",
            "e2e/test_diagnose",
            "e2e/test_ways_out",
        ),
    ),
    7: ("robustness/recovery/",),
    8: ("robustness/recovery/test_matrix.py::test_every_cell_is_clean[rollback",),
    9: ("nodes/test_recovery_volumes", "robustness/"),
    10: ("", "robustness/recovery/test_matrix.py::test_every_cell_is_clean[password"),
    11: (
        *("nodes/test_kubernetes_releases", "nodes/test_attached_volumes", "e2e/test_root_password"),
        "robustness/recovery/test_matrix.py::test_every_cell_is_clean[sound",
    ),
    12: ("nodes/on_call/",),
}
"""The beginnings of test ids, without `tests/`. A test belongs to the shard with the longest beginning that fits."""


def shard_of(nodeid):
    name = nodeid.removeprefix("tests/")
    return max(
        (len(start), shard) for shard, starts in SHARDS.items() for start in starts if name.startswith(start)
    )[1]

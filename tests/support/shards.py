"""The shards of `make test-all`. Each takes at most 20 minutes on two cores; docs/reliability.md has the times."""

SHARDS = {
    1: ("e2e/test_recovery", "e2e/test_restore", "e2e/test_members_left"),
    2: ("e2e/",),
    14: ("e2e/test_api_server", "e2e/test_new_volume", "e2e/test_rbac", "e2e/test_whole_node"),
    13: (
        *("e2e/test_diagnose", "e2e/test_etcd_releases", "e2e/test_refusals", "e2e/test_snapshot"),
        *("e2e/test_utility_image", "e2e/test_ways_out"),
    ),
    3: ("attacks/",),
    4: ("robustness/recovery/",),
    10: ("robustness/recovery/test_matrix.py::test_every_cell_is_clean[rollback",),
    5: ("robustness/",),
    6: ("nodes/test_recovery.py",),
    7: ("nodes/test_situations", "nodes/test_volume"),
    8: ("nodes/test_recovery_without_claim", "nodes/test_without_claim", "nodes/test_members_left"),
    11: ("nodes/",),
    12: ("nodes/test_new_pod", "nodes/test_rollout"),
    9: ("",),
}
"""The beginnings of test ids, without `tests/`. A test belongs to the shard with the longest beginning that fits."""


def shard_of(nodeid):
    name = nodeid.removeprefix("tests/")
    return max(
        (len(start), shard) for shard, starts in SHARDS.items() for start in starts if name.startswith(start)
    )[1]

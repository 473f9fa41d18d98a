"""The shards of `make test-all`; docs/reliability.md says what each has."""

SHARDS = {
    1: ("e2e/test_recovery", "e2e/test_restore", "e2e/test_members_left"),
    2: ("e2e/",),
    3: ("e2e/test_api_server", "e2e/test_new_volume", "e2e/test_rbac", "e2e/test_whole_node"),
    4: (
        *("e2e/test_diagnose", "e2e/test_etcd_releases", "e2e/test_refusals", "e2e/test_snapshot"),
        *("e2e/test_utility_image", "e2e/test_ways_out"),
    ),
    5: ("attacks/",),
    6: ("robustness/",),
    7: ("robustness/recovery/",),
    8: ("robustness/recovery/test_matrix.py::test_every_cell_is_clean[rollback",),
    9: ("nodes/test_recovery.py",),
    10: ("nodes/test_situations", "nodes/test_volume"),
    11: ("nodes/test_recovery_without_claim", "nodes/test_without_claim", "nodes/test_members_left"),
    12: ("nodes/test_new_pod", "nodes/test_rollout"),
    13: ("nodes/",),
    14: ("",),
}
"""The beginnings of test ids, without `tests/`. A test belongs to the shard with the longest beginning that fits."""


def shard_of(nodeid):
    name = nodeid.removeprefix("tests/")
    return max(
        (len(start), shard) for shard, starts in SHARDS.items() for start in starts if name.startswith(start)
    )[1]

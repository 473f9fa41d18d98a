"""The shards of `make test-all`. Each takes at most 20 minutes on two cores; docs/reliability.md has the times."""

SHARDS = {
    1: ("e2e/test_re", "e2e/test_members_left"),
    2: ("e2e/",),
    3: ("attacks/",),
    4: ("robustness/recovery/",),
    5: ("robustness/",),
    6: ("nodes/test_recovery", "nodes/test_members_left"),
    7: ("nodes/test_situations",),
    8: ("nodes/",),
    9: ("",),
}
"""The beginnings of test ids, without `tests/`. A test belongs to the shard with the longest beginning that fits."""


def shard_of(nodeid):
    name = nodeid.removeprefix("tests/")
    return max(
        (len(start), shard) for shard, starts in SHARDS.items() for start in starts if name.startswith(start)
    )[1]

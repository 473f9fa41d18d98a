"""Decides whether a member is defragmented. The advice, the plan and the steps share these rules. No I/O.

A member answers neither clients nor probes while it copies the data in use. Only a compaction shows how much data that
is. So a repair discards the history only if a higher quota can take the place of a defragmentation, or if each member
could copy all that is in use before the compaction.
"""

from collections.abc import Iterable

from replace_etcd.diagnosis.changes.quota import FULL, in_mebibytes
from replace_etcd.etcd.etcdctl import CORRUPT, MemberStatus, alarms_in
from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.pod_template import memory_limit
from replace_etcd.models.commands import Command
from replace_etcd.models.heartbeat import MEBIBYTE
from replace_etcd.models.large_database import USUAL_RATE
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.repair import Space

LITTLE = 0.1
"""A smaller share of free pages is not worth blocking a member."""
MEMORY_FOR_EACH_BYTE = 6
"""etcd copies 10,000 keys in one transaction, which with large values is all data. That was measured to take up to
three times the data's size. The member is assumed to need the other half of its limit already."""
QUICKLY_FREED = 256 * MEBIBYTE
"""A smaller database is defragmented between two restarts by a probe, which therefore need not be suspended first."""


def bytes_to_copy(*members: MemberStatus) -> int:
    """Return the least bytes in use. The members have the same keys, but an idle member reports a compaction late."""
    return min(status.db_size_in_use or status.db_size for status in members)


def frees_little(status: MemberStatus, quota: int) -> bool:
    """Whether a defragmentation would free too little. Even a little counts if the database is then no longer full.

    Always false for etcd 3.4, which reports freed pages only after the next write. The alarm prevents that write.
    """
    if status.version.startswith("3.4."):
        return False
    is_decisive = status.db_size_in_use < FULL * quota <= status.db_size
    return status.db_size_in_use > (1 - LITTLE) * status.db_size and not is_decisive


def is_only_cure(status: MemberStatus, space: Space) -> bool:
    """Whether the alarm stays unless this member is defragmented."""
    if space.why_not_raised:
        return status.db_size >= FULL * space.quota
    return status.db_size >= max(space.quota, space.higher_quota)


def has_corrupt_alarm(members: Iterable[MemberStatus]) -> bool:
    """Whether a repair must free no space: its `alarm disarm` would end the alarm CORRUPT, too."""
    return any(alarm.alarm == CORRUPT for status in members for alarm in alarms_in(status))


def danger_to(container: Container, size: int, write_rate: float | None = None) -> str:
    """Return what could kill the container while etcd copies `size` bytes; empty if nothing could.

    `write_rate` is the measured speed of the disk, in bytes in a second.
    """
    copying = f"copying {in_mebibytes(size)}"
    if 0 < (limit := memory_limit(container)) < MEMORY_FOR_EACH_BYTE * size:
        return f"{copying} could exceed the memory limit of {in_mebibytes(limit)}"
    # The disk also has to read each byte.
    rate = min(USUAL_RATE, write_rate / 2) if write_rate else USUAL_RATE
    seconds, allowed = size / rate, probes.seconds_until_killed(container)
    takes = f"{copying} could take {seconds:.0f} s at {rate / 10**6:.2g} MB/s"
    if probes.fails_during_alarm(container, probes.LIVENESS) and size > QUICKLY_FREED:
        return f"{takes}, and the {probes.LIVENESS} already fails because of the alarm"
    return f"{takes}, and the {probes.LIVENESS} allows {allowed:.0f} s" if seconds >= allowed else ""


def compaction(*members: MemberStatus) -> list[str]:
    """Return the arguments of `etcdctl` that discard the history up to the newest revision that every member has."""
    return ["compact", str(min(status.revision for status in members)), "--physical"]


def remedy_for_danger(space: Space, compact: Command | None) -> Remedy:
    """Return what a person can do if the only cure is dangerous.

    Another limit or probe is not advised: during the alarm, the rollout could cost members or their data.
    """
    instead = f", or {space.why_not_raised}" if space.why_not_raised else ""
    return (
        Remedy.of("save a snapshot", why="a compaction discards the history, and shows how much data is live")
        .then("compact etcd yourself", *([compact] if compact else []))
        .then("diagnose again")
        .otherwise(f"if too much data is live, delete unneeded keys{instead}")
    )

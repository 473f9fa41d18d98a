"""The remedies for etcd's two alarms, during which etcd refuses writes. Does no I/O.

The order for a full database is etcd's own: https://etcd.io/docs/v3.5/op-guide/maintenance/#space-quota
"""

import shlex
from collections.abc import Mapping
from dataclasses import replace

from replace_etcd.diagnosis import service
from replace_etcd.diagnosis.as_root import as_root, with_client_pod
from replace_etcd.diagnosis.changes import MEBIBYTE, Change, of_container
from replace_etcd.diagnosis.quota import higher_quota, quota_change
from replace_etcd.diagnosis.repairs import joined, way_to_roll
from replace_etcd.diagnosis.restarts import COMMAND_SECONDS, is_ordered
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.pod_template import option
from replace_etcd.models.commands import Command, ShellLine, in_sequence
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import Observation
from replace_etcd.runtime.read_time import seconds_to_read

Statuses = Mapping[str, MemberStatus]
DEFAULT_QUOTA = 2 * 2**30
FULL = 0.8
"""Above this share of the quota, the alarm would return after a few writes."""
LIVE = 0.75
"""Below this share of live data, a defragmented database is smaller than `FULL`."""
ROOMY = 0.5
"""Below this share of the quota, a defragmentation is not worth blocking a member."""
RETENTION = "auto-compaction-retention"
DISARM = ["alarm", "disarm"]
IN_WORDS = "the database is full: compact it, defragment one member at a time, then disarm the alarm"


def way_to_free_space(observed: Observation, members: Statuses) -> WayOut:
    """Return the remedy for NOSPACE. `members` are those that follow the leader."""
    if any(status.learner for status in members.values()):
        # Before 3.5.23 and 3.6.5, a defragmentation can corrupt a member that applies a snapshot.
        return WayOut.of(f"a member is joining, so defragment nothing yet. Once it is a voter: {IN_WORDS}")
    if observed.etcdctl is None:
        return WayOut.of(IN_WORDS)
    leader_last = _leader_last(members)
    first, last = leader_last[0], leader_last[-1]
    quota, of_quota = _quota(observed, members)
    size = max(status.db_size for status in members.values())
    if size < ROOMY * quota:
        sentence = f"the database has room again ({in_mebibytes(size)} of {of_quota}): disarm the alarm"
        return with_client_pod(observed, WayOut.of(sentence, as_root(observed, last, DISARM)))
    if for_live_data := way_for_live_data(observed, members):
        return for_live_data
    revision = min(status.revision for status in members.values())
    compacted = _is_compacted(observed, members)
    has_shrunk = _is_smaller_than(observed, last, int(FULL * quota))
    is_short = len(members) < len(observed.members)
    seconds = COMMAND_SECONDS + seconds_to_read(size)
    way_out = WayOut.of(
        f"the database is full ({in_mebibytes(size)} of {of_quota}). Discard its history, defragment one"
        " member at a time with the leader last, and disarm the alarm. Each volume needs room for a copy of the"
        " database"
        + ("; with a member down, etcd may pause during each defragmentation" if is_short else ""),
        *(
            []
            if compacted
            else [as_root(observed, first, ["compact", str(revision), "--physical"], seconds=seconds)]
        ),
        *(as_root(observed, pod, ["defrag"], seconds=seconds) for pod in leader_last),
        in_sequence(has_shrunk, as_root(observed, last, DISARM)),
        afterwards="the last command disarms the alarm only if the database has shrunk; then diagnose again"
        + (
            ""
            if option(observed.container, RETENTION)
            else f". Unless a client compacts etcd, set --{RETENTION}"
        ),
    )
    return with_client_pod(observed, way_out)


def way_for_live_data(observed: Observation, members: Statuses) -> WayOut | None:
    """Return the remedy for a database that is still full after a compaction; None for any other database."""
    quota, of_quota = _quota(observed, members)
    live = min((status.db_size_in_use for status in members.values()), default=0)
    if live < LIVE * quota or not _is_compacted(observed, members) or observed.etcdctl is None:
        return None
    full = f"live data fills the database ({in_mebibytes(live)} of {of_quota}), so no compaction helps"
    leader_last = _leader_last(members)
    if not (higher := higher_quota(observed, quota)):
        seconds = COMMAND_SECONDS + seconds_to_read(observed.health.database_size)
        keys = as_root(observed, leader_last[0], ["get", "", "--prefix", "--keys-only"], seconds=seconds)
        way_out = WayOut.of(
            f"{full}. Delete keys through the application that owns them, or expand the volumes so that the quota can"
            " be raised. These prefixes have the most keys",
            ShellLine(parts=[keys, " | grep . | cut -d/ -f1-3 | sort | uniq -c | sort -rn | head"]),
            afterwards="then diagnose again",
        )
        return with_client_pod(observed, way_out)
    if len(members) < len(observed.members):
        way_out = WayOut.of(
            f"{full}. A higher quota needs a restart of each member, so the failed member has to be cured first. Stop"
            " the clients that write, because a write would raise the alarm again, and disarm the alarm",
            as_root(observed, leader_last[-1], DISARM),
            afterwards="then diagnose again",
        )
        return with_client_pod(observed, way_out)
    sentence = f"{full}. Raise the quota to {in_mebibytes(higher)}, and disarm the alarm"
    change = _with_patient_probes(observed, quota_change(observed, higher, sentence))
    pods = [each.name for each in observed.members] if is_ordered(observed.stateful_set) else leader_last
    way_out = way_to_roll(observed, change, pods, as_root(observed, pods[-1], DISARM))
    if service.hides_unready_pods(observed):
        publish = "the alarm makes the pods unready, so first let the Service publish them"
        return joined([WayOut.of(publish, service.correction(observed)), way_out])
    return way_out


def _leader_last(members: Statuses) -> list[str]:
    return sorted(members, key=lambda pod: members[pod].member_id == members[pod].leader_id)


def _is_compacted(observed: Observation, members: Statuses) -> bool:
    revision = min(status.revision for status in members.values())
    return any(each.compact_revision >= revision for each in (observed.majority.hashes or {}).values())


def _with_patient_probes(observed: Observation, change: Change) -> Change:
    """The alarm lasts until the last restart. No probe may kill a member until then, or hold back the next pod."""
    container = observed.container
    holds_back = is_ordered(observed.stateful_set) and len(observed.members) > 1
    names = [probes.LIVENESS, probes.STARTUP, *([probes.READINESS] if holds_back else [])]
    patient = {
        name: probes.ignoring_alarm(container, name)
        for name in names
        if probes.fails_during_alarm(container, name)
    }
    if not patient:
        return change
    (edited,) = (change.pod_spec or of_container(container["name"]))["containers"]
    return replace(
        change,
        sentence=f"{change.sentence}. The patch also makes the {' and the '.join(patient)} ignore the alarm",
        pod_spec={"containers": [edited | patient]},
    )


def way_to_end_corrupt_alarm(observed: Observation, members: Statuses) -> WayOut:
    """Return the remedy for a CORRUPT alarm that no member's data explains."""
    sentence = "the data hashes identify no corrupt member: find out why the alarm was raised, then disarm it"
    all_agree = len(observed.majority.hashes or {}) == len(members) == len(observed.members)
    if not all_agree or observed.etcdctl is None:
        return WayOut.of(sentence)
    return with_client_pod(observed, WayOut.of(sentence, as_root(observed, next(iter(members)), DISARM)))


def in_mebibytes(size: int) -> str:
    """Format the size of a database."""
    return f"{size / MEBIBYTE:.{0 if size >= 10 * MEBIBYTE else 1}f} MiB"


def _quota(observed: Observation, members: Statuses) -> tuple[int, str]:
    """Return the quota in bytes and in words. A member reports its quota since etcd 3.6."""
    reported = [status.db_size_quota for status in members.values() if status.db_size_quota > 0]
    written = option(observed.container, "quota-backend-bytes") or ""
    if quota := min(reported, default=int(written) if written.isdecimal() else 0):
        return quota, f"a quota of {in_mebibytes(quota)}"
    words = f"{in_mebibytes(DEFAULT_QUOTA)}, etcd's default quota, as the pod template shows no other"
    return DEFAULT_QUOTA, words


def _is_smaller_than(observed: Observation, pod: str, size: int) -> Command:
    """Return a command that prints the size of a member's database, and fails unless it is below `size`."""
    program = f'/"DBSize"/ {{print "bytes:", $3, "limit:", {size}; ok = $3 < {size}}} END {{exit !ok}}'
    status = as_root(observed, pod, ["endpoint", "status", "-w", "fields"])
    return ShellLine(parts=[status, f" | awk {shlex.quote(program)}"])

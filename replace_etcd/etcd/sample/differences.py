"""Finds differences in the members' answers. Equal data must never show a difference, however busy etcd is. No I/O."""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping

from replace_etcd.etcd.histories import shown_key
from replace_etcd.etcd.sample.reads import Version
from replace_etcd.models.hashes import Difference

Compaction = tuple[int, int]
"""The revision of a compaction, and that of the compaction before. Hashes are comparable only if both are equal."""
_NUMBER = re.compile(r'"([a-z-]+)": ?(-?\d+)')


def of_numbers(measure: str, numbers: Mapping[str, int], revision: int) -> Difference | None:
    """Compare one number of each member."""
    if len(set(numbers.values())) == 1:
        return None
    return Difference(measure, {pod: str(number) for pod, number in numbers.items()}, revision)


def of_revisions(earlier: Mapping[str, int], later: Mapping[str, int]) -> Difference | None:
    """Find members that have caught up, and `later` still lack a revision that another member had reported before.

    Each member's `earlier` and `later` revision form an interval. With equal data these overlap, so only a gap counts.
    """
    revisions = dict[str, int]()
    group = list[str]()
    reached = 0
    for pod in sorted(earlier, key=earlier.__getitem__):
        group = [*group, pod] if earlier[pod] <= reached else [pod]
        reached = max(later[name] for name in group)
        revisions |= dict.fromkeys(group, reached)
    if len(set(revisions.values())) == 1:
        return None
    return Difference("the revision", {pod: str(revisions[pod]) for pod in earlier}, reached=revisions)


def of_versions(versions: Mapping[str, Iterable[Version]], revision: int) -> Difference | None:
    """Name the first key that differs. Its variants get numbers, because a digest would betray a short value."""
    by_key: defaultdict[bytes, dict[str, list[Version]]] = defaultdict(lambda: {pod: [] for pod in versions})
    for pod, member_versions in versions.items():
        for version in member_versions:
            by_key[version.key][pod].append(version)
    for key, by_pod in sorted(by_key.items()):
        variants = [*dict.fromkeys(tuple(found) for found in by_pod.values() if found)]
        readings = {
            pod: f"variant {variants.index(tuple(found)) + 1}" if found else "absent"
            for pod, found in by_pod.items()
        }
        if len(set(readings.values())) > 1:
            return Difference(f"the key {shown_key(key)}", readings, revision)
    return None


def logged_hashes(log: str) -> dict[Compaction, int]:
    """Return the hashes that a member has logged at its compactions, as far as they describe its present data.

    A snapshot from the leader replaces that data. A resumed compaction hashes only the rows that were left.
    """
    hashes = dict[Compaction, int]()
    is_resumed = False
    for line in log.splitlines():
        if "restoring mvcc store" in line:
            hashes.clear()
        elif "resume scheduled compaction" in line:
            is_resumed = True
        elif "storing new hash" in line:
            fields = {name: int(number) for name, number in _NUMBER.findall(line)}
            if not is_resumed and fields.keys() >= {"hash", "revision", "compact-revision"}:
                hashes[fields["revision"], fields["compact-revision"]] = fields["hash"]
            is_resumed = False
    return hashes


def last_common_compaction(hashes: Iterable[Mapping[Compaction, int]]) -> Compaction | None:
    """Return the newest compaction at which every member has logged a hash. That hash covers every older key."""
    return max(set.intersection(*map(set, hashes)), default=None)

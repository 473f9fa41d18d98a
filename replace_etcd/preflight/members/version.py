"""Warns of etcd releases that deserve care. `plan` and `doctor` both use this check. No I/O."""

from collections.abc import Collection

from replace_etcd.etcd.etcdctl import NEWEST_TESTED, MemberStatus, is_newer_than_tested, known_to_corrupt
from replace_etcd.preflight.state import Findings

NAME = "version"


def check_etcd_version(statuses: Collection[MemberStatus], findings: Findings) -> None:
    """Report the members' releases, as a warning if any deserves care."""
    if not warn_of_etcd_version(statuses, findings):
        findings.ok(NAME, f"etcd {', '.join(sorted({status.version for status in statuses}))}")


def warn_of_etcd_version(statuses: Collection[MemberStatus], findings: Findings) -> bool:
    """Warn of a release that corrupts data when killed, or is newer than those tested; return whether there is one."""
    versions = sorted({status.version for status in statuses})
    corrupting = ", ".join(filter(known_to_corrupt, versions))
    untested = ", ".join(filter(is_newer_than_tested, versions))
    if corrupting:
        evidence = f"etcd {corrupting} is known to corrupt data when killed"
        findings.warn(NAME, evidence, "upgrade etcd after the replacement")
    if untested:
        tested = ".".join(map(str, NEWEST_TESTED))
        evidence = (
            f"etcd {untested} is newer than {tested}, the newest release that replace-etcd was tested with"
        )
        way_out = "upgrade replace-etcd, or read etcd's changelog for changes to membership and to etcdctl"
        findings.warn(NAME, evidence, way_out)
    return bool(corrupting or untested)

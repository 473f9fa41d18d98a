"""Reads what only a member's container shows: its resolver settings, and how often its CPU limit throttles it.

An exec takes CPU from the member, so each file is read only if the log gives a reason.
"""

import asyncio
import re
from dataclasses import replace
from functools import partial

from replace_etcd.diagnosis.observation.value import MemberEvidence
from replace_etcd.etcd.etcdctl import answer_of
from replace_etcd.kubernetes.cluster import AdminCluster, ReadOnly

READ_SECONDS = 8.0
RESOLVER = "/etc/resolv.conf"
CPU_STATISTICS = ("/sys/fs/cgroup/cpu.stat", "/sys/fs/cgroup/cpu/cpu.stat")
"""With cgroup v2, and with v1."""
FEWEST_WARNINGS = 5
THROTTLED = 0.5
SAMPLE_SECONDS, PERIODS_OF_SAMPLE = 2.0, 20
"""The kernel counts no idle period, so without this minimum our own exec could make up most of a sample."""
_SLOW_REQUEST = re.compile("took too long|request stats")
_CLUSTER_DOMAIN = re.compile(r"^search\b.*?[ \t]svc\.([\w.-]*\w)", re.MULTILINE)
_PERIODS = re.compile(r"^nr_periods ([1-9]\d*)\nnr_throttled (\d+)", re.MULTILINE)


async def with_container_files(
    cluster: AdminCluster, namespace: str, member: MemberEvidence
) -> MemberEvidence:
    """Add the cluster's domain and the throttling. If a file cannot be read, the diagnosis does not name its cause."""

    async def search(pattern: re.Pattern[str], *paths: str) -> re.Match[str] | None:
        run = partial(
            cluster.execute,
            namespace,
            member.runs_in,
            member.container,
            ReadOnly(["cat", *paths]),
            seconds=READ_SECONDS,
        )
        answer = await answer_of(run)
        return pattern.search(answer.value.stdout) if answer.value else None

    if not member.is_running or (member.node and not member.node.is_ready):
        return member
    if "lookup " in member.logs.recent and (domain := await search(_CLUSTER_DOMAIN, RESOLVER)):
        member = replace(member, cluster_domain=domain[1])
    may_be_throttled = member.cpu_limit and len(_SLOW_REQUEST.findall(member.logs.current)) >= FEWEST_WARNINGS
    if may_be_throttled and (periods := await search(_PERIODS, *CPU_STATISTICS)):
        share = int(periods[2]) / int(periods[1])
        # The counters begin at the container's start, so a long uptime hides recent throttling. Take a second sample.
        if 0 < share < THROTTLED:
            await asyncio.sleep(SAMPLE_SECONDS)
            if later := await search(_PERIODS, *CPU_STATISTICS):
                elapsed = max(int(later[1]) - int(periods[1]), PERIODS_OF_SAMPLE)
                share = max(share, (int(later[2]) - int(periods[2])) / elapsed)
        member = replace(member, throttled=share)
    return member

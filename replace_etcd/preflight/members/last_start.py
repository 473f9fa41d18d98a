"""Warns of survivors that started recently, for cases in which the old data cannot be compared with theirs. No I/O.

A survivor that was wiped and has rejoined with its old ID looks healthy, with an equal `hashkv`. Writes that only this
survivor and the failed member had acknowledged may then be missing from the cluster.
"""

from collections.abc import Collection
from datetime import datetime, timedelta

from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.commands import Command
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy

RECENTLY = timedelta(minutes=15)
LAST_START = "survivors' last start"


def last_start(survivors: Collection[Pod], container: str, replica: str, now: datetime) -> Check:
    """Warn of each survivor's pod that started recently, with the command that shows whether it was only restarted."""
    recent = [
        pod
        for pod in survivors
        if (at := pod.container(container).running_since) is None or now - at < RECENTLY
    ]
    evidence = [_describe(pod, container, now) for pod in recent or survivors]
    if not recent:
        return Check.ok(LAST_START, evidence)
    remedy = Remedy.of(
        "find out why the survivors started",
        *[_logs_command(pod, container) for pod in recent],
    ).because(
        f"the data of {replica} cannot be compared with the survivors' data",
        'in a log, `"member-initialized":false` shows a start without data',
        f"after such a start, the survivors may lack writes that {replica} has acknowledged, unless etcd is new",
    )
    return Check.warn(LAST_START, evidence, remedy)


def _logs_command(pod: Pod, container: str) -> Command:
    """Return the kubectl command for a container's previous log, or for its current log if it was never restarted."""
    previous = ["--previous"] if pod.container(container).restarts else []
    return kubectl(pod.namespace, "logs", pod.name, "-c", container, *previous)


def _describe(pod: Pod, container: str, now: datetime) -> str:
    status = pod.container(container)
    if status.running_since is None:
        return f"{pod.name} reports no start time"
    minutes = (now - status.running_since).total_seconds() / 60
    return f"{pod.name} started {minutes:.0f} min ago, restart count {status.restarts}"

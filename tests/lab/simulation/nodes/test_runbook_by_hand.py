"""The runbook done by hand with kubectl goes right and wrong as it did on a real cluster."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from lab.binaries import control_plane_folder
from lab.client import LabClient
from lab.models import LabStatus, Seen
from lab.options import LabOptions
from lab.runner import running_lab
from tests.support.lab.by_hand import Kubectl
from tests.support.lab.runbook import ByHand
from tests.support.waiting import WITHOUT_A_QUORUM, until

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("kubectl", "namespaces"), pytest.mark.timeout(900)]
FOUND_ITSELF_REMOVED = 1
"""Restarts: it may end again and again, or, where its first end came before its first entry, run on without a peer."""
BOTH_TWICE = ["kube-etcd-2", "kube-etcd-1"] * 2


@asynccontextmanager
async def operation(
    directory: Path,
    replica: str,
    *,
    pod_management: str = "OrderedReady",
) -> AsyncIterator[tuple[LabClient, ByHand]]:
    """A lab with one dead member, three writers, and a person with kubectl."""
    options = LabOptions.model_validate({"pod_management": pod_management})
    async with running_lab(options, directory) as lab:
        await lab.start_traffic(writers=3)
        await lab.destroy(replica, "corrupt-wal")
        yield lab, ByHand(Kubectl(control_plane_folder() / "kubectl", lab.kubeconfig), replica)


async def until_status(lab: LabClient, holds: Callable[[LabStatus], bool], within: float = 60) -> None:
    """Wait until the lab is in some state; an AssertionError shows the one it was left in."""
    last: LabStatus | None = None

    async def found() -> bool:
        nonlocal last
        last = await lab.status()
        return holds(last)

    try:
        await until(found, within)
    except TimeoutError:
        raise AssertionError(f"the lab did not come to it within {within:.0f} s: {last}") from None


def restarts(status: LabStatus, name: str) -> int:
    """How often the pod's container was restarted."""
    return sum(pod.restarts for pod in status.pods if pod.name == name)


async def test_as_written_the_highest_ordinal_costs_no_healthy_member_but_never_comes_back(
    tmp_path: Path,
) -> None:
    """Without a member add it cannot."""
    async with operation(tmp_path, "kube-etcd-2") as (lab, person):
        await person.as_it_is_written()
        await until_status(lab, lambda status: restarts(status, "kube-etcd-2") >= FOUND_ITSELF_REMOVED)
        report = await lab.report()
    assert report.judgement.survivor_restarts == 0
    assert report.traffic.longest_gap_seconds < WITHOUT_A_QUORUM
    assert [member.name for member in report.members] == ["kube-etcd-0", "kube-etcd-1"]
    assert "kube-etcd-2" in report.judgement.unread_members


async def test_as_written_under_parallel_it_restarts_the_healthy_members(tmp_path: Path) -> None:
    """Each edit of the template is a rollout, which asks neither the PDB nor etcd."""
    async with operation(tmp_path, "kube-etcd-0", pod_management="Parallel") as (lab, person):
        await person.as_it_is_written()
        await until(lambda: _are_told(lab, BOTH_TWICE))
        await until_status(lab, lambda status: restarts(status, "kube-etcd-0") >= FOUND_ITSELF_REMOVED)
        told, report = story((await lab.evidence()).sightings, "kube-etcd-0"), await lab.report()
    assert told == BOTH_TWICE
    assert [member.name for member in report.members] == ["kube-etcd-1", "kube-etcd-2"]
    assert report.judgement.restarted == ["kube-etcd-1", "kube-etcd-2"]
    assert report.traffic.longest_gap_seconds > 0.5
    assert "kube-etcd-0" in report.judgement.unread_members


async def _are_told(lab: LabClient, wanted: list[str]) -> bool:
    return len(story((await lab.evidence()).sightings, "kube-etcd-0")) >= len(wanted)


def story(sightings: Sequence[Seen], failed: str) -> list[str]:
    """Which healthy pod was replaced by another one, in this order."""
    known: dict[str, set[str]] = {}
    told: list[str] = []
    for seen in sightings:
        uids = known.setdefault(seen.pod, {seen.uid})
        if seen.uid not in uids and seen.pod != failed:
            told.append(seen.pod)
        uids.add(seen.uid)
    return told


def test_a_story_tells_each_new_pod_but_those_of_the_failed_one() -> None:
    lives = [("kube-etcd-0", "a"), ("kube-etcd-1", "b"), ("kube-etcd-0", "c"), ("kube-etcd-1", "d")]
    seen = [Seen(pod=pod, uid=uid, restarts=0, deleted=False) for pod, uid in lives]
    assert story(seen, "kube-etcd-0") == ["kube-etcd-1"]

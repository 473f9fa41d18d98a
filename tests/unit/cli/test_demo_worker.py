"""The worker that the demo and the benchmarks start: it polls the task queue that the caller expects."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from lab.demo.system import worker_process
from lab.demo.team_worker import with_accepted_release
from replace_etcd.models.plan import Check
from replace_etcd.replacement.preflight.survivors import warn_of_etcd_version
from tests.support.scripted.script import PLAN


@pytest.fixture
def interpreter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the Python interpreter with a script that only prints its environment."""
    script = tmp_path / "python"
    script.write_text("#!/bin/sh\nexec env\n")
    script.chmod(0o755)
    monkeypatch.setattr("sys.executable", str(script))


@pytest.mark.usefixtures("interpreter")
async def test_worker_uses_the_given_task_queue_and_its_own_audit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The caller's variables for the task queue, Temporal and the audit are ignored."""
    monkeypatch.setenv("REPLACE_ETCD_TASK_QUEUE", "another")
    monkeypatch.setenv("REPLACE_ETCD_AUDIT", "sqlite:////the/real/one.db")
    monkeypatch.setenv("TEMPORAL_NAMESPACE", "another")
    worker = worker_process(tmp_path, "127.0.0.1:1", tmp_path / "kubeconfig", "benchmarks", api_qps=5)
    await worker.start()
    await asyncio.wait_for(worker.wait(), 60)
    lines = worker.log.read_text().splitlines()
    assert "REPLACE_ETCD_TASK_QUEUE=benchmarks" in lines
    assert f"REPLACE_ETCD_AUDIT=sqlite:///{tmp_path / 'audit.db'}" in lines
    assert "REPLACE_ETCD_API_QPS=5" in lines
    assert not [line for line in lines if line.startswith("TEMPORAL_NAMESPACE=")]


def test_team_is_warned_of_everything_but_the_release_of_etcd() -> None:
    (release,) = warn_of_etcd_version([SimpleNamespace(version="3.5.1")])
    other = Check.warn("node", "node-2 is not Ready")
    kept, accepted = with_accepted_release(PLAN.model_copy(update={"checks": [other, release]})).checks
    assert (kept, accepted.verdict) == (other, "ok")
    assert release.evidence in accepted.evidence

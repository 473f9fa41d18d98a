"""Builds the worker processes of the fault matrix and the explorer, whose requests name the calling activity."""

import os
import sys
from pathlib import Path

from lab.processes import Component
from lab.temporal_server import TemporalServer
from tests.support.audit.own_audit import own_audit
from tests.support.faults.proxy import Proxy

ROOT = Path(__file__).resolve().parents[3]


def instrumented_worker(
    directory: Path,
    name: str,
    proxy: Proxy,
    temporal: TemporalServer,
    *,
    hurry: bool = False,
    **settings: object,
) -> Component:
    """Return a process of `worker_process`, not yet started. `settings` are fields of the product's `Settings`."""
    environment = {
        "TEMPORAL_ADDRESS": temporal.address,
        "REPLACE_ETCD_LOG_FORMAT": "json",
        **own_audit(directory),
        **{f"REPLACE_ETCD_{setting.upper()}": str(value) for setting, value in settings.items()},
        "PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH")))),
    }
    command = [sys.executable, "-m", "tests.support.faults.worker_process", proxy.url]
    command += ["hurry"] if hurry else []
    return Component(name, command, directory=directory, environment=environment)


def matrix_worker(
    directory: Path, queue: str, proxy: Proxy, temporal: TemporalServer, *, hurry: bool, **settings: object
) -> Component:
    """Return an instrumented worker for many replacements at once, with its own task queue and no janitor."""
    snapshots = directory / "snapshots"
    snapshots.mkdir(exist_ok=True)
    defaults = {
        "task_queue": queue,
        "failure_probe_seconds": 0,
        "max_concurrent_activities": 500,
        "janitor_interval_seconds": 0,
        "command_timeout_seconds": 3,
        "snapshot_dir": snapshots,
    }
    return instrumented_worker(directory, queue, proxy, temporal, hurry=hurry, **(defaults | settings))

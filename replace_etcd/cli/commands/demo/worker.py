"""Runs the worker as a child process, connected to the demo's Temporal server and admin cluster."""

from __future__ import annotations

import os
import sys
from importlib.util import find_spec
from pathlib import Path

from lab.processes import Component
from replace_etcd.cli.exits import CliError


def audit_url(directory: Path) -> str:
    """The demo's own database, which keeps the demo out of the real audit."""
    return f"sqlite:///{directory / 'audit.db'}"


def worker_process(
    directory: Path, temporal: str, kubeconfig: Path, task_queue: str, **settings: object
) -> Component:
    """Build the worker's process. It does not inherit the TEMPORAL_* variables, which may name another server."""
    spec = find_spec("worker")
    if spec is None or spec.origin is None:
        raise CliError("worker.py is not installed; run the demo from a checkout with: make demo")
    inherited = [name for name in os.environ if name.startswith("TEMPORAL_")]
    command: list[str | Path] = ["env", *(word for name in inherited for word in ("-u", name))]
    variables: dict[str, object] = {
        "TEMPORAL_ADDRESS": temporal,
        "TEMPORAL_CONFIG_FILE": os.devnull,
        "KUBECONFIG": kubeconfig,
        "REPLACE_ETCD_TASK_QUEUE": task_queue,
        "REPLACE_ETCD_LOG_FORMAT": "json",
        "REPLACE_ETCD_ENCRYPTION_KEYS_FILE": "",  # the demo's own client has no keys
        "REPLACE_ETCD_AUDIT": audit_url(directory),
        "TMPDIR": directory,  # the Kubernetes client keeps its keys in temporary files
    }
    variables |= {f"REPLACE_ETCD_{name.upper()}": value for name, value in settings.items()}
    command += [f"{name}={value}" for name, value in variables.items()]
    return Component("worker", [*command, sys.executable, Path(spec.origin)], directory=directory)

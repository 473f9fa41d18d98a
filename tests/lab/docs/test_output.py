"""With a shared worker, a plan is one screen, and no command prints the notation of Python."""

import asyncio
import os
import re
import shlex
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from lab.binaries import distributed_etcd_folder
from lab.options import LabOptions
from lab.processes import Component
from lab.runner import running_lab
from lab.temporal_server import running_temporal
from tests.lab.docs.samples import WAIT

FAILED = "kube-etcd-1"
TIMEOUT_SECONDS = 300
DIAGNOSE = "kubectl replace-etcd diagnose -n user-cluster-1"
PLAN = "replace-etcd plan --user-cluster user-cluster-1"
COMMANDS = (
    DIAGNOSE,
    "replace-etcd discover",
    "replace-etcd doctor --user-cluster user-cluster-1",
    "replace-etcd survey",
    PLAN,
    "replace-etcd start --user-cluster user-cluster-1 --incident INC-77 --watch",
    "replace-etcd status user-cluster-1",
    "replace-etcd list",
    "replace-etcd audit list",
    "replace-etcd audit show user-cluster-1",
)
"""The commands in the order in which they run."""
EXIT_CODES = {DIAGNOSE: 1}
"""The commands that do not end with 0."""


@asynccontextmanager
async def cluster_with_failed_member(directory):
    """Run Temporal, a lab and a worker; yield the environment for commands.

    Control plane and etcd are those that every checkout has, so that the output is the same on every machine.
    """
    options = LabOptions(kubernetes="simulated", etcd=distributed_etcd_folder())
    (directory / "snapshots").mkdir()
    async with running_temporal(directory) as temporal, running_lab(options, directory / "lab") as lab:
        environment = {
            "TEMPORAL_ADDRESS": temporal.address,
            "TEMPORAL_CONFIG_FILE": os.devnull,
            "KUBECONFIG": str(lab.kubeconfig),
            "REPLACE_ETCD_AUDIT": f"sqlite:///{directory / 'audit.db'}",
            "REPLACE_ETCD_SNAPSHOT_DIR": str(directory / "snapshots"),
            "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "0",
            "REPLACE_ETCD_JANITOR_INTERVAL_SECONDS": str(
                365 * 24 * 3600
            ),  # doctor shows the janitor's last run
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "LOGNAME": "ann",
            "COLUMNS": "130",
            "TZ": "UTC",
        }
        variables = [f"{name}={value}" for name, value in environment.items()]
        worker = Component(
            "worker", ["env", "-i", *variables, sys.executable, "-m", "worker"], directory=directory
        )
        await worker.start()
        try:
            await lab.destroy(FAILED, "corrupt-wal")
            await _wait_for_failure(lab)
            while (await _run("replace-etcd discover", environment))[
                0
            ] != 0:  # exit code 1 until the worker polls
                pass
            yield environment
        finally:
            await worker.stop()


async def _wait_for_failure(lab):
    """Wait until the survivors have a leader and the failed pod is not Ready."""
    while True:
        status = await lab.status()
        if status.leader not in (None, FAILED) and FAILED not in {
            pod.name for pod in status.pods if pod.ready
        }:
            return
        await asyncio.sleep(0.1)


async def _run(command, environment):
    if command == PLAN:
        environment = environment | {"COLUMNS": "80"}
    program, *words = shlex.split(command.replace("kubectl replace-etcd", "kubectl-replace_etcd"))
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name(program),
        *words,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=environment,
    )
    output, _ = await process.communicate()
    return process.returncode, output.decode()


async def capture(directory):
    """Run each command, and return its output."""
    outputs = {}
    async with asyncio.timeout(TIMEOUT_SECONDS), cluster_with_failed_member(directory) as environment:
        for command in COMMANDS:
            code, output = await _run(command, environment)
            assert code == EXIT_CODES.get(command, 0), f"{command} ended with {code}:\n{output}"
            outputs[command] = output
    return outputs


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
@pytest.mark.needs("namespaces")
async def test_plan_is_one_screen_and_no_command_prints_python(tmp_path):
    outputs = await capture(tmp_path)
    plan = [line for line in outputs[PLAN].splitlines() if not WAIT.match(line)]
    assert len(plan) < 24, outputs[PLAN]
    assert not [line for line in plan if len(line) > 80 and str(tmp_path) not in line]
    assert not re.findall(r".*(?:[\[{]'|\bNone\b).*", "".join(outputs.values())), "the notation of Python"

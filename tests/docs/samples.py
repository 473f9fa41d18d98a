"""The sample output in docs/cli.md, produced by the real commands during one replacement on the lab.

`python -m tests.docs.samples` rewrites the samples in the page; test_cli_page.py checks that they are current.
"""

import asyncio
import os
import re
import shlex
import socket
import sys
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from lab.binaries import distributed_etcd_folder
from lab.options import LabOptions
from lab.processes import Component
from lab.runner import running_lab
from lab.temporal_server import running_temporal

PAGE = Path(__file__).parents[2] / "docs" / "cli.md"
SAMPLE = re.compile(r"^```console\n\$ replace-etcd ([^\n]*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FAILED = "kube-etcd-1"
TIMEOUT_SECONDS = 300
COMMANDS = {
    "diagnose": None,
    "discover": None,
    "doctor --user-cluster user-cluster-1": None,
    "survey": None,
    "plan --user-cluster user-cluster-1": None,
    "start --user-cluster user-cluster-1 --incident INC-77 --watch": None,
    "status user-cluster-1": (3, 5),
    "list": None,
    "audit list": None,
    "audit show user-cluster-1": (9, 3),
}
"""The commands in the order in which they run. Of a long output, the page shows this many first and last lines."""
EXIT_CODES = {"diagnose": 1}
"""The commands that do not end with 0."""
OMITTED = "..."
PROGRESS = re.compile(r" *[\d.]+ s  (?!started|done)")
"""Whether `--watch` prints a line about a step that is still running depends on the speed of the machine."""
VARIABLE = re.compile(r"(?:\b[\d.]+ ?(?:ms|s|min)\b ?)+|\b[0-9a-f]{4,}\b|\d+(?:\.\d+)*")
"""Durations, ids and numbers, which include times, ports and versions."""
BORDER = re.compile("[\u2500-\u257f]")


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
            while (await _run("discover", environment))[0] != 0:  # exit code 1 until the worker polls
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
    if command.startswith("plan"):
        environment = environment | {"COLUMNS": "80"}
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("replace-etcd"),
        *shlex.split(command),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=environment,
    )
    output, _ = await process.communicate()
    return process.returncode, output.decode()


async def capture(directory):
    """Run each command, and return its output without the names of this machine."""
    outputs = {}
    async with asyncio.timeout(TIMEOUT_SECONDS), cluster_with_failed_member(directory) as environment:
        for command in COMMANDS:
            code, output = await _run(command, environment)
            assert code == EXIT_CODES.get(command, 0), f"{command} ended with {code}:\n{output}"
            output = re.sub(rf"(?<= on | at ){re.escape(socket.gethostname())}\b", "worker-1", output)
            outputs[command] = output.replace(str(directory), "/srv")
    return outputs


def excerpt(command, output):
    """Return the part of the output that the page shows."""
    lines = [line.rstrip() for line in output.rstrip().splitlines() if not PROGRESS.match(line)]
    if kept := COMMANDS[command]:
        first, last = kept
        lines = [*lines[:first], OMITTED, *lines[-last:]]
    return "\n".join(lines)


def outdated_lines(sample, output):
    """Return the lines of a sample that the output does not contain, apart from numbers, ids and spacing.

    A table with borders wraps its cells according to the width of those values, so its rows are compared word by word.
    """
    lines = [_words(line) for line in output.splitlines()]
    words = {word for line in lines for word in line}

    def is_current(line):
        return set(_words(line)) <= words if BORDER.search(line) else _words(line) in lines

    return [line for line in sample.splitlines() if line != OMITTED and not is_current(line)]


def _words(line):
    return VARIABLE.sub(" # ", BORDER.sub(" ", line)).split()


def rewrite_page():
    """Replace each sample in the page with the current output of its command."""
    with TemporaryDirectory() as name:
        outputs = asyncio.run(capture(Path(name)))

    def sample(match):
        command = match[1]
        return f"```console\n$ replace-etcd {command}\n{excerpt(command, outputs[command])}\n```"

    PAGE.write_text(SAMPLE.sub(sample, PAGE.read_text()))


if __name__ == "__main__":
    rewrite_page()

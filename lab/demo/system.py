"""Starts a Temporal server, a lab and the worker, and stops all of them however the demo ends."""

import asyncio
import os
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from temporalio.client import Client

from lab import binaries
from lab.client import LabClient
from lab.models import LabStatus, ObjectsView
from lab.options import LabOptions
from lab.processes import Component
from lab.runner import importable_environment, running_lab
from lab.temporal_server import TemporalServer, running_temporal
from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.cli.render.progress import Narrator
from replace_etcd.models import kinds
from replace_etcd.runtime.gather import first_of, gather
from replace_etcd.runtime.waiting import reported_by, waiting_for
from replace_etcd.temporal import replacements
from replace_etcd.temporal.encryption import Encryption, data_converter

START_TIMEOUT = 60.0
POLL_SECONDS = 0.1
LOG_LINES = 10
AT_THE_FAILURE = "objects-at-the-failure.json"


@dataclass(frozen=True)
class DemoSystem:
    """The Temporal server, the lab and the worker of a running demo."""

    temporal: TemporalServer
    client: Client
    lab: LabClient
    worker: Component
    task_queue: str

    @property
    def directory(self) -> Path:
        """The temporary directory with the logs and the audit database."""
        return self.worker.log.parent

    @property
    def workflows_url(self) -> str:
        """The address below which the Web UI has the workflows."""
        return f"{self.temporal.ui}/namespaces/{self.client.namespace}/workflows"

    @property
    def objects_at_the_failure(self) -> ObjectsView | None:
        """The lab's objects when the step of `--fail-step` failed; None if the run never reached that step."""
        file = self.directory / AT_THE_FAILURE
        return ObjectsView.model_validate_json(file.read_text()) if file.exists() else None

    def page_of(self, run: replacements.Handle) -> str:
        """The address of a run in the Web UI."""
        return f"{self.workflows_url}/{run.id}/{run.run_id}/history"

    async def until_worker_polls(self) -> None:
        """Wait until the worker polls its task queue."""
        try:
            with waiting_for("the worker to start"):
                async with asyncio.timeout(START_TIMEOUT):
                    while not await replacements.has_worker(self.client, self.task_queue):  # noqa: ASYNC110
                        await asyncio.sleep(POLL_SECONDS)
        except TimeoutError:
            raise CliError(
                f"the worker does not poll its task queue; {self._end_of_log()}", Exit.FAILED
            ) from None

    async def while_worker_lives[T](self, work: Awaitable[T]) -> T:
        """Await `work`, which needs the worker; if the worker exits first, fail with the last lines of its log."""

        async def fail_after_exit() -> None:
            await self.worker.wait()
            raise CliError(f"the worker has ended; {self._end_of_log()}", Exit.FAILED)

        result: T = await first_of(work, fail_after_exit())
        return result

    def _end_of_log(self) -> str:
        return f"its log ends with:\n{self.worker.last_words(LOG_LINES)}"


@asynccontextmanager
async def running_system(
    options: LabOptions,
    task_queue: str,
    narrator: Narrator,
    *,
    is_for_team: bool = False,
    failing_step: str | None = None,
) -> AsyncIterator[DemoSystem]:
    """Run Temporal, a lab and the worker for the duration of the block; the worker may not be polling yet."""
    with tempfile.TemporaryDirectory(prefix="replace-etcd-demo-") as name:
        directory = Path(name)
        async with AsyncExitStack() as stack:
            with waiting_for("the lab to start"):
                temporal, lab = await gather(
                    stack.enter_async_context(_announced_temporal(directory, narrator)),
                    stack.enter_async_context(running_lab(options, directory / "lab", progress=narrator.say)),
                )
            module: list[str | Path] = ["lab.demo.team_worker"] if is_for_team else []
            if failing_step:
                module = [
                    "lab.demo.failing_worker",
                    failing_step,
                    lab.layout.directory,
                    directory / AT_THE_FAILURE,
                ]
            worker = worker_process(
                directory, temporal.address, lab.kubeconfig, task_queue, module, snapshot_dir=directory
            )
            stack.push_async_callback(worker.stop)
            await worker.start()
            converter = data_converter(Encryption(None), encrypts=False)
            client = await Client.connect(temporal.address, data_converter=converter)
            try:
                yield DemoSystem(temporal, client, lab, worker, task_queue)
            finally:
                with reported_by(lambda: None):  # the verdict stays the last line
                    await stack.aclose()


def audit_url(directory: Path) -> str:
    """The demo's own database, which keeps the demo out of the real audit."""
    return f"sqlite:///{directory / 'audit.db'}"


def list_of_runs(web_ui: str) -> str:
    """The address of the Web UI's list without the janitor's runs and the surveys, which soon outnumber the others."""
    query = " OR ".join(f'WorkflowType="{kind.workflow_type}"' for kind in kinds.ALL)
    return f"{web_ui}/namespaces/default/workflows?query={quote(query)}"


def program(name: str) -> str:
    """The program's name if the program is on PATH, else its path in this virtual environment."""
    return name if shutil.which(name) else str(Path(sys.executable).with_name(name))


def worker_process(
    directory: Path,
    temporal: str,
    kubeconfig: Path,
    task_queue: str,
    module: Sequence[str | Path] = (),
    **settings: object,
) -> Component:
    """Build the worker's process. `module` names a worker of the demo with its arguments, in place of `worker.py`."""
    settings = {"require_approval": False, "only_verified_approvals": False} | settings
    own: dict[str, object] = {f"REPLACE_ETCD_{name.upper()}": value for name, value in settings.items()}
    own["KUBECONFIG"] = kubeconfig
    own["PYTHONPATH"] = importable_environment()["PYTHONPATH"]
    command = _with_environment(directory, temporal, task_queue, own)
    command += [sys.executable, "-m", *(module or ["replace_etcd.worker"])]
    return Component("worker", command, directory=directory)


def api_process(system: DemoSystem, tokens_file: Path) -> Component:
    """Build the API's process, which shares the worker's audit database, and takes a free port of the loopback."""
    own = {
        "REPLACE_ETCD_API_LISTEN": "127.0.0.1:0",
        "REPLACE_ETCD_API_TOKENS_FILE": tokens_file,
        "REPLACE_ETCD_API_ALERT_ACTION": "require_approval",
        "REPLACE_ETCD_API_WEB_UI_URL": system.temporal.ui,
    }
    command = _with_environment(
        system.directory, system.temporal.address, system.task_queue, own, "REPLACE_ETCD_API_"
    )
    command += [sys.executable, "-m", "replace_etcd.cli", "api"]
    return Component("api", command, directory=system.directory)


def _with_environment(
    directory: Path, temporal: str, task_queue: str, own: Mapping[str, object], *not_inherited: str
) -> list[str | Path]:
    """The start of a command. It inherits no variable that names a real Temporal, or real people to notify."""
    inherited = [
        name for name in os.environ if name.startswith(("TEMPORAL_", "REPLACE_ETCD_NOTIFY_", *not_inherited))
    ]
    command: list[str | Path] = ["env", *(word for name in inherited for word in ("-u", name))]
    variables: dict[str, object] = {
        "TEMPORAL_ADDRESS": temporal,
        "TEMPORAL_CONFIG_FILE": os.devnull,
        "REPLACE_ETCD_TASK_QUEUE": task_queue,
        "REPLACE_ETCD_LOG_FORMAT": "json",
        "REPLACE_ETCD_ENCRYPTION_KEYS_FILE": "",  # the demo's own client has no keys
        "REPLACE_ETCD_AUDIT": audit_url(directory),
        "TMPDIR": directory,  # the Kubernetes client keeps its keys in temporary files
        **own,
    }
    return [*command, *(f"{name}={value}" for name, value in variables.items())]


@asynccontextmanager
async def _announced_temporal(directory: Path, narrator: Narrator) -> AsyncIterator[TemporalServer]:
    async with AsyncExitStack() as stack:
        with waiting_for("Temporal to start"):
            temporal = await stack.enter_async_context(running_temporal(directory))
        narrator.say(f"Temporal answers; its Web UI: {list_of_runs(temporal.ui)}")
        yield temporal


async def describe_programs(options: LabOptions, status: LabStatus) -> list[str]:
    """Return a line for each program of the running lab: its version and origin, or that it is simulated."""
    temporal, etcd = binaries.temporal_program(), binaries.etcd_folder(options.etcd)
    temporal_version = await asyncio.to_thread(binaries.temporal_version)
    lines = [
        f"real: etcd {status.etcd}, from {binaries.origin(etcd)}",
        f"real: Temporal CLI {temporal_version}, from {binaries.origin(temporal)}",
    ]
    if options.kubernetes == "simulated":
        return [*lines, "simulated: the Kubernetes control plane and the nodes"]
    folder = binaries.control_plane_folder(options.assets)
    names = ", ".join(binaries.CONTROL_PLANE_PROGRAMS)
    pods = "processes in Linux namespaces" if options.has_namespaces else "plain processes"
    return [
        *lines,
        f"real: Kubernetes {status.kubernetes} ({names}), from {binaries.origin(folder)}",
        f"simulated: the nodes, whose pods are {pods}",
    ]

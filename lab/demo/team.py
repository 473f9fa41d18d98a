"""Runs `demo --team`: an alert starts a replacement through the API, and a person approves it in a browser.

No client writes to etcd here, because the person may take hours to approve.
"""

import asyncio
import json
import shlex
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import NoReturn

import aiohttp

from lab.binaries import temporal_program
from lab.demo.system import (
    LOG_LINES,
    POLL_SECONDS,
    START_TIMEOUT,
    DemoSystem,
    api_process,
    audit_url,
    list_of_runs,
    program,
)
from lab.fixture.names import USER_CLUSTER
from lab.processes import Component
from replace_etcd.cli import connection
from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.cli.follow import follow
from replace_etcd.cli.render.progress import Narrator, ProgressView
from replace_etcd.cli.render.replacements import print_ending
from replace_etcd.models import kinds
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Progress
from replace_etcd.runs.answers import APPROVAL
from replace_etcd.runtime.waiting import waiting_for, waiting_for_a_person
from replace_etcd.temporal import replacements

PERSON = "on-call"
ALERTMANAGER = "alertmanager"
ROLES = {PERSON: ("read", "start", "approve"), ALERTMANAGER: ("alert",)}
ALERT = "KubePodCrashLooping"


@dataclass(frozen=True)
class Api:
    """The API's process, and the secret of each token by the token's name."""

    process: Component
    secrets: dict[str, str]

    async def url(self) -> str:
        """Wait until the API logs the address at which it listens."""
        deadline = asyncio.get_running_loop().time() + START_TIMEOUT
        while self.process.running and asyncio.get_running_loop().time() < deadline:
            for line in self.process.log.read_text().split("\n")[:-1]:
                if line.startswith("{") and (url := json.loads(line).get("url")):
                    return str(url)
            await asyncio.sleep(POLL_SECONDS)
        end_of_log = self.process.last_words(LOG_LINES)
        raise CliError(f"the API has not started; its log ends with:\n{end_of_log}", Exit.FAILED)


@asynccontextmanager
async def running_api(system: DemoSystem) -> AsyncIterator[Api]:
    """Run the API during the block; it may not be listening yet."""
    file = system.directory / "tokens"
    with waiting_for("the API's tokens to be created"):
        secrets = {name: await _new_token(name, file) for name in ROLES}
    process = api_process(system, file)
    try:
        await process.start()
        yield Api(process, secrets)
    finally:
        await process.stop()


async def _new_token(name: str, file: Path) -> str:
    """Create a token as an administrator does; the command prints its secret last."""
    roles = [word for role in ROLES[name] for word in ("--role", role)]
    words: list[str | Path] = [
        sys.executable,
        "-m",
        "replace_etcd.cli",
        "api",
        "token",
        name,
        *roles,
        "--file",
        file,
    ]
    command = Component(f"token-of-{name}", words, directory=file.parent)
    try:
        await command.start()
        await command.wait()
    finally:
        await command.stop()
    if command.exit_code:
        raise CliError(f"no token could be created: {command.last_words()}", Exit.FAILED)
    return command.last_words(1)


async def play(system: DemoSystem, api: Api, failed: str, fault: str, narrator: Narrator) -> None:
    """Send the alert, say where to approve, and follow the run. Returns at Ctrl-C, the usual end of this demo."""
    with waiting_for("the API to start"):
        url = await api.url()
    run_id = await _send_alert(url, api.secrets[ALERTMANAGER], failed)
    narrator.say(f"sent the alert {ALERT} to {url}, which has started a replacement")
    run = replacements.handle(system.client, _workflow_id(), run_id)
    page = f"{url}/replacements/{run_id}"
    sign_in = f"Sign in with this token of {PERSON}: {api.secrets[PERSON]}"
    is_invited = False

    async def invite(progress: Progress, view: ProgressView) -> None:
        nonlocal is_invited
        if progress.waiting_for == APPROVAL and not is_invited:
            is_invited = True
            with view.paused():
                _print(narrator, _how_to_approve(system, run, page, sign_in))

    with suppress(asyncio.CancelledError):
        with ProgressView(narrator, workflow_id=run.id) as view:
            ending = await system.while_worker_lives(
                follow(system.client, run, view, invite, only_approval=True)
            )
        print_ending(narrator.console, ending)
        audit, start = _how_to_audit(system, url, page, sign_in), _how_to_start(system, failed, fault)
        _print(narrator, [*audit, "", *start])
        with waiting_for_a_person():
            await system.while_worker_lives(asyncio.Future[NoReturn]())


async def _send_alert(url: str, secret: str, failed: str) -> str:
    """Send what Alertmanager sends for a rule of kube-prometheus-stack; return the ID of the run."""
    alert = {
        "status": "firing",
        "labels": {"alertname": ALERT, "namespace": USER_CLUSTER, "pod": failed},
        "annotations": {"summary": "Pod is crash looping."},
        "startsAt": datetime.now(UTC).isoformat(timespec="seconds"),
    }
    webhook, headers = f"{url}/v1/webhooks/alertmanager", {"Authorization": f"Bearer {secret}"}
    try:
        async with (
            aiohttp.ClientSession(headers=headers) as http,
            http.post(webhook, json={"alerts": [alert]}) as response,
        ):
            answer = await response.json(content_type=None)
    except aiohttp.ClientError as error:
        raise CliError(f"the alert has not reached the API: {error}", Exit.FAILED) from None
    if not response.ok or not (run_id := answer["alerts"][0].get("replacement")):
        raise CliError(f"the alert has started no run: {json.dumps(answer)}", Exit.FAILED)
    return str(run_id)


def _workflow_id() -> str:
    request = ReplacementRequest(user_cluster=USER_CLUSTER)
    return replacements.workflow_id(request, connection.settings().admin_cluster)


def _how_to_approve(system: DemoSystem, run: replacements.Handle, page: str, sign_in: str) -> list[str]:
    return [
        "The alert has started a replacement, which waits for your approval.",
        f"  Approve:           {page}",
        f"  Watch in Temporal: {system.page_of(run)}",
        f"  Read the audit:    {page}/audit",
        f"  {sign_in}",
        "Ctrl-C stops everything.",
    ]


def _how_to_audit(system: DemoSystem, url: str, page: str, sign_in: str) -> list[str]:
    ours = program("replace-etcd")
    return [
        "The audit has this run.",
        f"  Read the audit:    {page}/audit",
        f"  First page:        {url}/",
        f"  {sign_in}",
        f"  REPLACE_ETCD_AUDIT={shlex.quote(audit_url(system.directory))} {ours} audit show {USER_CLUSTER}",
    ]


def _how_to_start(system: DemoSystem, failed: str, fault: str) -> list[str]:
    workflow_id, kind = _workflow_id(), kinds.REPLACEMENT.workflow_type
    fields = {"user_cluster": USER_CLUSTER, "failed_replica": failed, "requested_by": "you"}
    data = json.dumps(fields | {"require_approval": True})
    ours, temporal = program("replace-etcd"), shlex.quote(str(temporal_program()))
    address, queue = system.temporal.address, shlex.quote(system.task_queue)
    lab = shlex.quote(str(system.lab.layout.directory))
    return [
        "To start a run from Temporal's own clients, first destroy the member again:",
        f"  {ours} lab break {failed} --fault {fault} --dir {lab}",
        "Then use Temporal's CLI or tctl, and approve the run on the first page:",
        f"  {temporal} workflow start --address {address} --task-queue {queue} --type {kind} \\",
        f"    --fail-existing --workflow-id {workflow_id} --input '{data}'",
        f"  tctl --address {address} workflow start --taskqueue {queue} --workflow_type {kind} \\",
        f"    --workflow_id {workflow_id} --input '{data}'",
        f"  Runs in Temporal:  {list_of_runs(system.temporal.ui)}",
        "",
        "Everything keeps running until Ctrl-C.",
    ]


def _print(narrator: Narrator, lines: list[str]) -> None:
    narrator.console.print("\n".join(["", *lines, ""]), markup=False, soft_wrap=True)

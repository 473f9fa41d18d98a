"""The commands and the pages of a large audit, on SQLite and PostgreSQL, beside another installation of the product.

The audit repeats the ended runs that the newest release has stored, so that both installations can read it.
"""

import asyncio
import os
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import cast

from sqlalchemy import insert
from temporalio.client import Client

from benchmarks.models import Machine, Model, machine, save
from benchmarks.processes import memory_mib
from benchmarks.say import say
from replace_etcd.audit import chain, events, schema
from replace_etcd.audit.store import AuditStore
from replace_etcd.audit.views import Filters
from tests.support.audit import postgres
from tests.support.clients.api import Apis
from tests.support.clients.site import signed_in
from tests.support.releases.kept import RELEASES, stored_by

BEGINNING = datetime(2026, 1, 1, tzinfo=UTC)
NAMESPACES = 500
PAGES = (
    "/replacements",
    "/replacements?person=nobody",
    "/replacements/etcd-0/audit",
    "/replacements?year=2026",
)
COMMANDS = {
    "list": ["list"],
    "list --person": ["list", "--person", "nobody"],
    "show": ["show", "etcd-0"],
    "year": ["year", "2026"],
    "verify": ["verify"],
    "export": ["export", "--format", "csv"],
}


class Usage(Model):
    """What one command has used. PostgreSQL's own CPU time is only part of `seconds`."""

    seconds: float
    cpu_seconds: float
    peak_mib: float | None = None


class LargeAudit(Model):
    """The usage of each command, by this checkout and by the other installation."""

    machine: Machine
    runs: int
    ours: dict[str, Usage]
    other: dict[str, Usage]


def fill(url: str, runs: int) -> None:
    """Store this many runs, which are spread over one year, with their hashes."""
    models, previous_head = _ended_runs(), chain.BEGINNING
    AuditStore.open(url).close()
    engine, last_id = schema.engine_of(url), 0
    with engine.begin() as connection:
        for number in range(runs):
            run_id, namespace = str(uuid.uuid4()), f"etcd-{number % NAMESPACES}"
            at = events.text_of(BEGINNING + timedelta(days=364) * number / runs)
            subject = {
                "run_id": run_id,
                "user_cluster": namespace,
                "workflow_id": f"replace-etcd.{namespace}",
            }
            rows, previous = [], chain.BEGINNING
            for row in models[number % len(models)]:
                last_id += 1
                values = row._asdict() | subject | {"id": last_id, "previous": previous}
                values["at"] = at if row.number == 1 else row.at
                values["hash"] = previous = chain.event_hash(values)
                rows.append(values)
            named = (number + 1, run_id, len(rows), previous, previous_head)
            previous_head = chain.head_hash(*named)
            connection.execute(insert(schema.events), rows)
            connection.execute(insert(schema.heads), chain.Head(*named, previous_head)._asdict())
        if engine.name == "postgresql":  # as its autovacuum would have done
            connection.exec_driver_sql("ANALYZE")
    engine.dispose()


def _ended_runs() -> list[list[chain.Row]]:
    with tempfile.NamedTemporaryFile() as file:
        Path(file.name).write_bytes(stored_by(RELEASES[-1])["audit.db"])
        with closing(AuditStore.open(f"sqlite:///{file.name}")) as store:
            return [[*run.rows] for run in store.each_stored(Filters()) if run.view.outcome]


def usage_of(program: Path, url: str, words: list[str]) -> Usage:
    """Run one command of the audit. Its memory is polled, because a child inherits its parent's recorded peak."""
    began, before, peak = time.monotonic(), _cpu_of_children(), 0.0
    environment = os.environ | {"REPLACE_ETCD_AUDIT": url}
    with subprocess.Popen([program, "audit", *words], env=environment, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            with suppress(OSError, StopIteration):  # the process has ended
                peak = memory_mib(process.pid, "VmHWM")
            time.sleep(0.05)
    if process.returncode:
        raise SystemExit(f"{program} audit {' '.join(words)} has failed")
    seconds, cpu = time.monotonic() - began, _cpu_of_children() - before
    return Usage(seconds=round(seconds, 2), cpu_seconds=round(cpu, 2), peak_mib=round(peak))


def _cpu_of_children() -> float:
    times = os.times()
    return times.children_user + times.children_system


async def usage_of_pages(url: str) -> dict[str, Usage]:
    """Request each page from an API in this process. These pages do not ask Temporal."""
    used = {}
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        browser = (
            await signed_in(
                Apis(cast("Client", None), folder, "", stack).one(audit=url, request_seconds=600), "ann"
            )
        ).http
        for path in (PAGES[0], PAGES[-2], *PAGES):  # the first requests compile the templates
            began, before = time.monotonic(), time.process_time()
            (await browser.get(path)).raise_for_status()
            seconds, cpu = time.monotonic() - began, time.process_time() - before
            used[path] = Usage(seconds=round(seconds, 2), cpu_seconds=round(cpu, 2))
    return used


def run(runs: int, database: str, other: Path | None) -> None:
    """Measure each command and each page on one kind of database."""
    here, others = machine(), {}
    with _database(database) as url:
        fill(url, runs)
        ours = asyncio.run(usage_of_pages(url))
        for name, words in COMMANDS.items():
            ours[name] = usage_of(Path(sys.executable).with_name("replace-etcd"), url, words)
            if other:
                others[name] = usage_of(other, url, words)
    for name, usage in ours.items():
        say(f"{name}: {usage}" + (f"; the other installation: {others[name]}" if name in others else ""))
    say(f"written: {save(f'audit-{database}', LargeAudit(machine=here, runs=runs, ours=ours, other=others))}")


@contextmanager
def _database(kind: str) -> Iterator[str]:
    if kind == "postgresql":
        with postgres.running() as url:
            yield url
    else:
        with tempfile.TemporaryDirectory() as folder:
            yield f"sqlite:///{folder}/audit.db"

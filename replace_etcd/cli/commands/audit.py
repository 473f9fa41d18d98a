"""`replace-etcd audit`: reads and maintains the audit database, which is kept longer than Temporal's histories."""

from __future__ import annotations

import functools
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, Literal, TextIO

import typer
from pydantic import ValidationError
from sqlalchemy import make_url

from replace_etcd.audit import grants, history_import, schema
from replace_etcd.audit.page import replacement_page
from replace_etcd.audit.spreadsheet import BYTE_ORDER_MARK, write_csv
from replace_etcd.audit.store import AuditStore, AuditUnavailable, BadCursor
from replace_etcd.audit.views import Filters
from replace_etcd.audit.year import year_of
from replace_etcd.cli import connection, invocation
from replace_etcd.cli.exits import CliError, Exit, print_message, run_command
from replace_etcd.cli.options import AsJson, OutcomeName, Since, Text, Until, with_admin_cluster
from replace_etcd.cli.render.audit import print_details, print_page, print_verification, print_year
from replace_etcd.cli.render.help import App
from replace_etcd.models.invalid import requirement
from replace_etcd.runtime.text_file import read_text
from replace_etcd.runtime.waiting import waiting_for
from replace_etcd.temporal import replacements
from replace_etcd.temporal.encryption import Encryption
from replace_etcd.temporal.service import NotReady, encryption_keys

app = App(
    help="Show who requested and approved each replacement, what was done, and how it ended."
    " REPLACE_ETCD_AUDIT names the database.",
    no_args_is_help=True,
)

UserCluster = Annotated[
    Text, typer.Option(metavar="NAMESPACE", help="Only replacements in this user cluster.")
]
Replica = Annotated[Text, typer.Option(metavar="NAME-N", help="Only replacements of this member.")]
Incident = Annotated[Text, typer.Option(help="Only replacements for this incident.")]
Outcome = Annotated[
    OutcomeName | None, typer.Option("--outcome", help="Only replacements with this outcome.")
]
Person = Annotated[
    Text, typer.Option(metavar="NAME", help="Only replacements that this person requested or answered.")
]
Plans = Annotated[bool, typer.Option("--plans", help="Include plans (dry runs).")]
Role = Annotated[Text, typer.Option(metavar="NAME")]


def _blocking_command(body: Callable[..., int]) -> Callable[..., None]:
    """Like `async_command`, for a function that is not async. In local mode it selects the cluster's audit."""

    async def call(options: dict[str, Any]) -> int:
        if invocation.is_local():
            from replace_etcd.cli import local_mode  # noqa: PLC0415 - slow to import

            os.environ["REPLACE_ETCD_AUDIT"] = await local_mode.audit_url(connection.settings())
        return body(**options)

    @functools.wraps(body)
    def command(**options: Any) -> None:
        run_command(call(options))

    return command


@app.command("list")
@with_admin_cluster
@_blocking_command
def list_(
    *,
    user_cluster: UserCluster = None,
    replica: Replica = None,
    incident: Incident = None,
    outcome: Outcome = None,
    person: Person = None,
    since: Since = None,
    until: Until = None,
    plans: Plans = False,
    limit: Annotated[int, typer.Option(min=1, max=500, help="Maximum number of replacements to list.")] = 50,
    cursor: Annotated[
        Text, typer.Option(help="Cursor of the next page, as printed below the previous page.")
    ] = None,
    as_json: AsJson = False,
) -> int:
    """List replacements, the newest first, including those that were refused or terminated."""
    filters = {
        "user_cluster": user_cluster,
        "replica": replica,
        "incident": incident,
        "outcome": outcome,
        "person": person,
        "since": since,
        "until": until,
        "plans": plans,
    }
    with _open_store() as store:
        try:
            page = store.list(_validated(filters), limit=limit, cursor=cursor)
        except BadCursor as error:
            raise CliError(f"--cursor: {error}") from None
    if as_json:
        _print(page.model_dump_json(indent=2))
    else:
        print_page(page, _shown_url())
    return Exit.OK


@app.command()
@with_admin_cluster
@_blocking_command
def year(
    *,
    number: Annotated[
        int | None, typer.Argument(metavar="YEAR", min=2000, max=9998, show_default="this year")
    ] = None,
    user_cluster: UserCluster = None,
    replica: Replica = None,
    person: Person = None,
    plans: Plans = False,
    as_json: AsJson = False,
) -> int:
    """Show a year at a glance: a calendar, the outcomes, and the members that were replaced more than once."""
    filters = {"user_cluster": user_cluster, "replica": replica, "person": person, "plans": plans}
    with _open_store() as store:
        summary = year_of(store, number or datetime.now(UTC).year, _validated(filters))
    if as_json:
        _print(json.dumps(asdict(summary), indent=2))
    else:
        print_year(summary)
    return Exit.OK


def _newest_run(store: AuditStore, name: str) -> str:
    """The newest replacement or recovery of this user cluster, else the run with this id."""
    admin_cluster = connection.settings().admin_cluster
    ids = (connection.workflow_id_of(name), replacements.recovery_id_of(name, admin_cluster))
    return store.newest_of(name, admin_cluster, ids, recoveries=True) or store.find(name) or ""


@app.command()
@with_admin_cluster
@_blocking_command
def show(
    *,
    name: Annotated[
        str, typer.Argument(metavar="ID", help="Run id or a prefix of it, workflow id, or user cluster.")
    ],
    html: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write one self-contained page for a post-mortem.")
    ] = None,
    as_json: AsJson = False,
) -> int:
    """Show one replacement: its plan, each step with its evidence, the answers, and the outcome."""
    with _open_store() as store:
        details = store.show(_newest_run(store, name))
        if details is None and (several := store.runs_beginning_with(name)):
            raise CliError(
                "\n  ".join([f"the ids of several runs begin with {name}; name one of these:", *several])
            )
    if details is None:
        raise CliError(
            f"the audit has no replacement {name} in {_shown_url()}; list all with: replace-etcd audit list --plans"
        )
    if html is not None:
        _write(html, replacement_page(details))
        print_message(f"wrote {html}")
    elif as_json:
        _print(details.model_dump_json(indent=2))
    else:
        print_details(details)
    return Exit.OK


@app.command()
@with_admin_cluster
@_blocking_command
def export(
    *,
    user_cluster: UserCluster = None,
    replica: Replica = None,
    incident: Incident = None,
    outcome: Outcome = None,
    person: Person = None,
    since: Since = None,
    until: Until = None,
    plans: Plans = False,
    form: Annotated[
        Literal["jsonl", "csv", "excel"],
        typer.Option(
            "--format",
            help="jsonl: every event with its hash; csv: one line for each replacement;"
            " excel: the same, with the byte order mark by which Excel recognises UTF-8.",
        ),
    ] = "jsonl",
    output: Annotated[
        Path | None, typer.Option(metavar="FILE", help="File to write.", show_default="standard output")
    ] = None,
) -> int:
    """Export replacements as JSON Lines or CSV."""
    filters = {
        "user_cluster": user_cluster,
        "replica": replica,
        "incident": incident,
        "outcome": outcome,
        "person": person,
        "since": since,
        "until": until,
        "plans": plans,
    }
    with _open_store() as store, _opened(output) as file:
        views = store.each(_validated(filters))
        if form == "excel":
            file.write(BYTE_ORDER_MARK)
        if form in ("csv", "excel"):
            write_csv(file, views)
            return Exit.OK
        for view in views:
            for row in store.rows(view.run_id):
                event = asdict(row) | {"body": json.loads(row.body)}
                file.write(json.dumps(event, ensure_ascii=False) + "\n")
    return Exit.OK


@app.command()
@with_admin_cluster
@_blocking_command
def verify(
    *,
    head: Annotated[
        Text,
        typer.Option(
            metavar="HASH", help="Head hash that an earlier verify printed; the chain must still contain it."
        ),
    ] = None,
    as_json: AsJson = False,
) -> int:
    """Recompute every hash; exit code 1 if an event was changed, removed or reordered."""
    with _open_store() as store:
        found = store.verify(head)
    if as_json:
        _print(json.dumps(asdict(found), indent=2))
    else:
        print_verification(found)
    return Exit.FAILED if found.problems else Exit.OK


@app.command("import")
@with_admin_cluster
@_blocking_command
def import_(
    *,
    files: Annotated[list[Path], typer.Argument(metavar="FILE...", help="History files, in JSON.")],
) -> int:
    """Import runs that predate the audit, from histories that were exported from Temporal.

    Each file holds one history, as printed by `temporal workflow show -o json`.
    A run that is already in the audit is not changed.
    """
    code = Exit.OK
    try:
        encryption = Encryption(encryption_keys())
    except NotReady as error:
        raise CliError(str(error)) from None
    with _open_store() as store:
        for file in files:
            try:
                _print(f"{file}: {_import(store, read_text(file), encryption)}")
            except history_import.InvalidHistory as error:
                print_message(f"{file} {error}")
                code = Exit.BAD_INPUT
            except (OSError, ValueError) as error:
                print_message(f"cannot read {file}: {error}")
                code = Exit.BAD_INPUT
    return code


def _import(store: AuditStore, text: str, encryption: Encryption) -> str:
    events = history_import.events_of(text, encryption)
    run_id = events[0].run_id
    known = store.events_of(run_id)
    if known and not known[0].key.startswith("history:"):
        return f"run {run_id} is already in the audit"
    admin_cluster = connection.settings().admin_cluster
    appended = store.append([event.model_copy(update={"admin_cluster": admin_cluster}) for event in events])
    return f"imported {appended} events of run {run_id}"


@app.command()
@_blocking_command
def migrate(
    *,
    worker: Role = None,
    api: Role = None,
    reader: Role = None,
) -> int:
    """Update the schema, and grant privileges to the PostgreSQL roles; no role may change stored events."""
    with _audit_errors():
        engine = schema.engine_of(_url())
        AuditStore.open(_url()).close()
        granted = grants.grant(engine, worker=worker, api=api, reader=reader)
    _print(f"the schema is up to date{''.join(f'; {sentence}' for sentence in granted)}")
    return Exit.OK


@contextmanager
def _open_store() -> Iterator[AuditStore]:
    with _audit_errors():
        store = AuditStore.open(_url())
        try:
            yield store
        finally:
            store.close()


@contextmanager
def _audit_errors() -> Iterator[None]:
    try:
        with waiting_for("the audit database"):
            yield
    except AuditUnavailable as error:
        raise CliError(str(error), Exit.FAILED) from None


def _url() -> str:
    url = connection.settings().audit
    if not url:
        raise CliError("there is no audit: REPLACE_ETCD_AUDIT is empty; set it to the worker's database")
    return url


def _shown_url() -> str:
    """The database's URL without its password, which may also be a query parameter."""
    return make_url(_url()).set(query={}).render_as_string(hide_password=True)


def _validated(filters: Mapping[str, object]) -> Filters:
    """Validate the filters, and restrict them to the configured admin cluster, if there is one."""
    admin_cluster = connection.settings().admin_cluster or None
    try:
        return Filters.model_validate({**filters, "admin_cluster": admin_cluster})
    except ValidationError as error:
        problem = error.errors(include_url=False)[0]
        raise CliError(f"--{str(problem['loc'][0]).replace('_', '-')}: {requirement(problem)}") from None


@contextmanager
def _opened(output: Path | None) -> Iterator[TextIO]:
    if output is None:
        yield sys.stdout
        return
    try:
        with output.open("w", newline="", encoding="utf-8") as file:
            yield file
    except OSError as error:
        raise CliError(f"--output: {error}") from None


def _write(path: Path, text: str) -> None:
    try:
        path.write_text(text)
    except OSError as error:
        raise CliError(f"--html: {error}") from None


def _print(text: str) -> None:
    print(text)  # noqa: T201 - no colours, no wrapping

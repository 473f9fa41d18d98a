"""`replace-etcd audit`: reads and maintains the audit database, which is kept longer than Temporal's histories."""

import functools
import json
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, Literal, TextIO

import typer

from replace_etcd.audit import history_import, schema, undelivered, urls
from replace_etcd.audit.chain import Row
from replace_etcd.audit.drill_views import DrillDetails, DrillPage
from replace_etcd.audit.page import replacement_page
from replace_etcd.audit.queries import StoredRun
from replace_etcd.audit.spreadsheet import BYTE_ORDER_MARK, write_csv
from replace_etcd.audit.store import AuditStore, AuditUnavailable, BadCursor
from replace_etcd.audit.summary import with_summary
from replace_etcd.audit.views import Filters
from replace_etcd.audit.year import year_of
from replace_etcd.cli import connection, invocation, requests
from replace_etcd.cli.console import print_plain
from replace_etcd.cli.context_namespace import say_which_namespace
from replace_etcd.cli.exits import CliError, Exit, async_command, print_message
from replace_etcd.cli.options import AsJson, OutcomeName, Since, Text, Until, with_admin_cluster
from replace_etcd.cli.render.audit import (
    print_details,
    print_drill_details,
    print_drills,
    print_page,
    print_verification,
    print_year,
)
from replace_etcd.cli.render.help import App
from replace_etcd.cli.render.text import print_json
from replace_etcd.models import kinds
from replace_etcd.models.commands import ours
from replace_etcd.models.in_words import counted
from replace_etcd.runtime.control_characters import escaped_json
from replace_etcd.runtime.files import HISTORY_LIMIT, read_text, why_unreadable
from replace_etcd.runtime.waiting import waiting_for
from replace_etcd.temporal import replacements
from replace_etcd.temporal.encryption import Encryption
from replace_etcd.temporal.service import encryption_keys
from replace_etcd.temporal.upgrades import is_upgrade, why_interrupted
lazy from replace_etcd.cli import local_mode

app = App(
    help="Show who requested and approved each run, what was done, and how it ended."
    " REPLACE_ETCD_AUDIT names the database.",
    no_args_is_help=True,
)

WorkerRole = Annotated[
    Text, typer.Option(metavar="NAME", help="Role of the workers; it may append and read.")
]
ApiRole = Annotated[Text, typer.Option(metavar="NAME", help="Role of the HTTP API; it may append and read.")]
ReaderRole = Annotated[Text, typer.Option(metavar="NAME", help="Role that may only read.")]


@dataclass(frozen=True)
class YearOptions:
    """The filters of `audit year`."""

    user_cluster: Annotated[Text, "Only replacements in this namespace.", "NAMESPACE"] = None
    replica: Annotated[Text, "Only replacements of this member.", "NAME-N"] = None
    person: Annotated[Text, "Only replacements that this person requested or answered.", "NAME"] = None
    plans: Annotated[bool, "Include plans (dry runs)."] = False

    def filters(self) -> Filters:
        """Validate the filters, and restrict them to the configured admin cluster, if there is one."""
        admin_cluster = connection.settings().admin_cluster or None
        return requests.validated_options(Filters, asdict(self) | {"admin_cluster": admin_cluster})


@dataclass(frozen=True)
class ListOptions(YearOptions):
    """The filters of `audit list` and `audit export`."""

    incident: Annotated[Text, "Only replacements for this incident."] = None
    outcome: Annotated[OutcomeName | None, "Only replacements with this outcome."] = None
    since: Since = None
    until: Until = None
    drills: Annotated[bool, "Drills in place of all other runs."] = False

    def filters(self) -> Filters:
        """Refuse the filters that no drill can match."""
        if self.drills and self.outcome:
            raise CliError("--outcome is the outcome of a replacement; leave it out with --drills")
        return super().filters()


def _blocking_command(body: Callable[..., int]) -> Callable[..., None]:
    """Like `async_command`, for a function that is not async. In local mode it selects the cluster's audit."""

    @functools.wraps(body)
    async def call(**options: Any) -> int:
        async with connection.expected_errors():
            if invocation.is_local():
                os.environ["REPLACE_ETCD_AUDIT"] = await local_mode.audit_url(connection.settings())
            return body(**options)

    return async_command()(call)


@app.command("list")
@with_admin_cluster
@_blocking_command
def list_(
    *,
    given: ListOptions,
    limit: Annotated[int, typer.Option(min=1, max=500, help="Maximum number of runs to list.")] = 50,
    cursor: Annotated[Text, "Cursor of the next page, as printed below the previous page."] = None,
    as_json: AsJson = False,
) -> int:
    """List runs, the newest first, including those that were refused or terminated."""
    say_which_namespace()
    with _open_store() as store:
        try:
            page = (store.drills if given.drills else store.list)(given.filters(), limit=limit, cursor=cursor)
        except BadCursor as error:
            raise CliError(f"--cursor: {error}") from None
    if as_json:
        print_json(page.model_dump(mode="json"))
    elif isinstance(page, DrillPage):
        print_drills(page)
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
    given: YearOptions,
    as_json: AsJson = False,
) -> int:
    """Show a year at a glance: a calendar, the outcomes, and the members that were replaced more than once."""
    say_which_namespace()
    with _open_store() as store:
        summary = year_of(store, number or datetime.now(UTC).year, given.filters())
    if as_json:
        print_json(asdict(summary))
    else:
        print_year(summary)
    return Exit.OK


def _newest_run(store: AuditStore, name: str) -> str:
    """The newest replacement or recovery of this user cluster, else the run with this id."""
    admin_cluster = connection.settings().admin_cluster
    ids = [replacements.workflow_id_of(name, admin_cluster, kind) for kind in kinds.OF_ONE_ETCD]
    return store.newest_of(name, admin_cluster, ids, kinds=kinds.OF_ONE_ETCD) or store.find(name) or ""


@app.command()
@with_admin_cluster
@_blocking_command
def show(
    *,
    name: Annotated[
        str, typer.Argument(metavar="ID", help="Run id or a prefix of it, workflow id, or namespace.")
    ],
    html: Annotated[Path | None, "Write one self-contained page for a post-mortem.", "FILE"] = None,
    as_json: AsJson = False,
) -> int:
    """Show one run: what was broken, who asked and approved, each plan, and what was changed, lost and left."""
    with _open_store() as store:
        details = store.show(_newest_run(store, name))
        several = [] if details else [*store.runs_beginning_with(name), *store.drills_named(name)]
        if len(several) == 1 and (drill := store.drill(name)):
            return _show_drill(drill, html, as_json=as_json)
        if not (details or several):
            several = [*store.runs_in_snapshot_name(name)]
            details = store.show(several[0]) if len(several) == 1 else None
        if several and not details:
            raise CliError(
                "\n  ".join([f"the ids of several runs begin with {name}; name one of these:", *several])
            )
    if details is None:
        raise CliError(
            [
                f"the audit has no replacement {name} in {_shown_url()}; list all with: ",
                ours("audit list", plans=True),
            ]
        )
    if html is not None:
        with _opened(html, "--html") as file:
            file.write(replacement_page(details))
        print_message(f"wrote {html}")
    elif as_json:
        print_json(with_summary(details).model_dump(mode="json"))
    else:
        print_details(details)
    return Exit.OK


def _show_drill(drill: DrillDetails, html: Path | None, *, as_json: bool) -> int:
    if html is not None:
        raise CliError(f"{drill.run_id} is a drill, which has no page; leave out --html")
    if as_json:
        print_json(drill.model_dump(mode="json"))
    else:
        print_drill_details(drill)
    return Exit.OK


@app.command()
@with_admin_cluster
@_blocking_command
def export(
    *,
    given: ListOptions,
    form: Annotated[
        Literal["jsonl", "csv", "excel"],
        typer.Option(
            "--format",
            help="jsonl: every event with its hash; csv: one line for each run;"
            " excel: the same, with the byte order mark by which Excel recognises UTF-8.",
        ),
    ] = "jsonl",
    output: Annotated[Path | None, "File to write. Default: standard output.", "FILE"] = None,
) -> int:
    """Export runs as JSON Lines or CSV; exit code 1 if the events of one of them were altered."""
    if given.drills and form != "jsonl":
        raise CliError(f"the columns of {form} are those of a replacement; export drills with --format jsonl")
    altered = False

    def report_if_altered(run: StoredRun) -> StoredRun:
        nonlocal altered
        if run.problem:
            altered = True
            print_message(f"the audit was altered: {run.problem}")
        return run

    say_which_namespace()
    with _open_store() as store, _opened(output, "--output") as file:
        runs = map(report_if_altered, store.each_stored(given.filters()))
        if form == "excel":
            file.write(BYTE_ORDER_MARK)
        if form in ("csv", "excel"):
            write_csv(file, (run.details(is_abridged=True) for run in runs))
        else:
            file.writelines(_json_line(row) for run in runs for row in run.rows)
    return Exit.FAILED if altered else Exit.OK


def _json_line(row: Row) -> str:
    """Return an event with its internal fields, because the hash covers them."""
    event = row._asdict()
    with suppress(ValueError):  # an altered body stays text
        event["body"] = json.loads(row.body)
    return escaped_json(json.dumps(event, ensure_ascii=False)) + "\n"


@app.command()
@with_admin_cluster
@_blocking_command
def verify(
    *,
    head: Annotated[
        Text, "Head hash that an earlier verify printed; the chain must still contain it.", "HASH"
    ] = None,
    as_json: AsJson = False,
) -> int:
    """Recompute every hash; exit code 1 if an event was changed, removed or reordered."""
    with _open_store() as store:
        found = store.verify(head)
    if as_json:
        print_json(asdict(found))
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
    """Import runs that the audit lacks, from histories that were exported from Temporal.

    Each file holds one history, as printed by `temporal workflow show -o json`.
    A run that is already in the audit is not changed, but a terminated run gets its missing steps.
    """
    code = Exit.OK
    encryption = Encryption(encryption_keys())
    with _open_store() as store:
        for file in files:
            try:
                print_plain(f"{file}: {_import(store, read_text(file, HISTORY_LIMIT), encryption)}")
            except history_import.InvalidHistory as error:
                print_message(f"{file} {error}")
                code = Exit.BAD_INPUT
            except (OSError, ValueError) as error:
                print_message(f"cannot read {file}: {why_unreadable(error)}")
                code = Exit.BAD_INPUT
    return code


def _import(store: AuditStore, text: str, encryption: Encryption) -> str:
    history = history_import.history_from(text, encryption)
    events = history_import.events_in(history)
    run_id = events[0].run_id
    known = store.events_of(run_id)
    if not all(event.key.startswith("history:") for event in known):
        if not why_interrupted(history.events[-1]) or is_upgrade(history.events[-1]):
            return f"run {run_id} is already in the audit"
        events = undelivered.later_events(history, [event for event in known if event.key.isdecimal()])
    admin_cluster = connection.settings().admin_cluster
    appended = store.append([event.model_copy(update={"admin_cluster": admin_cluster}) for event in events])
    return f"imported {counted(appended, 'event')} of run {run_id}"


@app.command()
@_blocking_command
def migrate(*, worker: WorkerRole = None, api: ApiRole = None, reader: ReaderRole = None) -> int:
    """Update the schema, and grant privileges to the PostgreSQL roles; no role may change stored events."""
    with _open_store():  # which updates the schema
        granted = schema.grant(schema.engine_of(_url()), worker=worker, api=api, reader=reader)
    print_plain(f"the schema is up to date{''.join(f'; {sentence}' for sentence in granted)}")
    return Exit.OK


@contextmanager
def _open_store() -> Iterator[AuditStore]:
    try:
        with waiting_for("the audit database"), closing(AuditStore.open(_url())) as store:
            yield store
    except AuditUnavailable as error:
        raise CliError(str(error), Exit.FAILED) from None


def _url() -> str:
    url = connection.settings().audit
    if not url:
        raise CliError("there is no audit: REPLACE_ETCD_AUDIT is empty; set it to the audit's database")
    return url


def _shown_url() -> str:
    return urls.shown(urls.parsed(_url()))


@contextmanager
def _opened(output: Path | None, option: str) -> Iterator[TextIO]:
    if output is None:
        yield sys.stdout
        return
    try:
        with output.open("w", newline="", encoding="utf-8") as file:
            yield file
    except OSError as error:
        raise CliError(f"{option}: {error}") from None

"""The text that `audit list --drills` prints, and `audit show` for a drill."""

from rich.table import Column, Table
from rich.text import Text

from replace_etcd.audit.drill_views import DrillDetails, DrillPage, DrillView
from replace_etcd.audit.views import NOT_RECORDED
from replace_etcd.cli.console import new_console
from replace_etcd.cli.render.audit import SHORT_ID
from replace_etcd.cli.render.drill import print_drill
from replace_etcd.cli.render.text import print_prose
from replace_etcd.models.channel import on_behalf


def print_drills(page: DrillPage) -> None:
    """Print two lines for each drill."""
    console = new_console()
    table = Table.grid(Column(no_wrap=True), Column(overflow="fold"), padding=(0, 2))
    for drill in page.items:
        started = f"{drill.started_at:%Y-%m-%d %H:%M}\n{drill.run_id[:SHORT_ID]}"
        table.add_row(started, Text(f"{drill.subject}: {drill.state}\n{_who(drill)}"))
    console.print(table if page.items else "no drill in the audit matches")
    if page.next_cursor:
        console.print(f"next page: --cursor {page.items[-1].run_id}", markup=False)


def print_drill_details(drill: DrillDetails) -> None:
    """Print who has requested the drill, and its result as the command `drill` has printed it."""
    console = new_console()
    print_prose(console, f"{drill.subject}: {drill.state}, {_who(drill)}")
    print_prose(console, f"{drill.workflow_id}, run {drill.run_id}")
    print_prose(console, f"started at {drill.started_at:%Y-%m-%d %H:%M:%S} UTC")
    if drill.request_reason:
        print_prose(console, f"reason of the request: {drill.request_reason}")
    if drill.result:
        console.print()
        print_drill(console, drill.result, verbose=False)


def _who(drill: DrillView) -> str:
    trust = "name verified by a token" if drill.requester_verified else "name only stated"
    named = f"{drill.requested_by} ({trust}{on_behalf(drill.stated_requester)})"
    incident = f"{drill.incident}, " if drill.incident else ""
    return f"{incident}requested by {named if drill.requested_by else f'somebody ({NOT_RECORDED})'}"

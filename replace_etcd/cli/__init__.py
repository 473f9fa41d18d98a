"""The command line, `replace-etcd`: a client of Temporal, and the lab for trying it out.

The modules here declare the commands with their options. They import the rest, as the modules of `commands`, only when
a command runs, so that `--help` starts fast.
"""

from __future__ import annotations

from collections.abc import Callable

from replace_etcd.cli import answers, api, audit, lab, start, status
from replace_etcd.cli.demo import demo
from replace_etcd.cli.plain_help import App
from replace_etcd.cli.temporal_options import with_temporal_options
from replace_etcd.runtime.process import run_and_exit

TRY = "Try it on this machine"

app = App(
    name="replace-etcd",
    help="""Replaces a failed etcd member of a kubeception user cluster, as a durable Temporal workflow.

Begin with plan, which changes nothing. Then start the replacement, watch it,
and answer if it asks.

Exit codes: 0 done; 1 failed (no worker, or an error of Temporal); 2 bad input;
3 refused or declined; 4 rolled back; 5 cancelled; 6 left incomplete or
interrupted; 130 Ctrl-C (a replacement that has started continues).
""",
    no_args_is_help=True,
)


def _add(panel: str, *functions: Callable[..., None]) -> None:
    for function in functions:
        name = function.__name__.strip("_").replace("_", "-")
        app.command(name, rich_help_panel=panel)(with_temporal_options(function))


_add("Replace", start.plan, start.start, start.take_over)
_add(
    "Answer a running replacement",
    *(answers.approve, answers.decline, answers.resolve, answers.abort, answers.confirm_node_down),
)
_add("Look", status.watch, status.status, status.list_, status.doctor, status.discover, status.survey)
app.command(rich_help_panel=TRY)(demo)
app.add_typer(audit.app, name="audit", rich_help_panel="Look")
app.add_typer(lab.app, name="lab", rich_help_panel=TRY)
app.add_typer(api.app, name="api", rich_help_panel="Serve")


def main() -> None:
    """The entry point of the script `replace-etcd`."""
    run_and_exit(app)

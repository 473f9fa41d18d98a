"""`replace-etcd lab`: the admin cluster on this machine, to follow the runbook by hand or to try faults."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

import typer

from replace_etcd.cli import lab_extra, options, running
from replace_etcd.cli.plain_help import App

app = App(
    help="Run an admin cluster with a real three-member etcd on this machine.",
    no_args_is_help=True,
)

Directory = Annotated[
    Path,
    typer.Option(
        "--dir", metavar="DIR", help="Directory of the lab, with its kubeconfig and control socket."
    ),
]


@app.command()
def up(
    *,
    directory: Directory,
    etcd: options.Etcd = None,
    kubernetes: options.ControlPlane = "simulated",
    database_size: options.DatabaseSize = "0",
    pod_management: options.PodManagement = "OrderedReady",
    shape: options.Shape = None,
    nodes: Annotated[
        Literal["simulated", "real"],
        typer.Option(help="real runs the kubelet, kube-proxy and containerd, and needs root."),
    ] = "simulated",
    spare_nodes: Annotated[
        int, typer.Option(min=0, max=4, metavar="NUMBER", help="Further nodes, each with an unused volume.")
    ] = 0,
) -> None:
    """Run a lab until Ctrl-C, which stops everything."""
    lab_extra.load()
    from replace_etcd.cli.commands.lab import run_lab  # noqa: PLC0415 - loaded when it runs

    choice = options.LabChoice(etcd, kubernetes, database_size, pod_management, shape)
    running.run(run_lab(directory, choice, nodes, spare_nodes), on_interrupt="stopping the lab")


@app.command("break")
def break_(
    *,
    directory: Directory,
    replica: Annotated[
        str | None,
        typer.Argument(metavar="REPLICA", help="Pod of the member, or leader.", show_default=False),
    ] = None,
    node: Annotated[str | None, typer.Option(metavar="NAME", help="Turn off this node instead.")] = None,
    fault: options.Fault = "corrupt-wal",
) -> None:
    """Destroy a member of a running lab, or turn off a node."""
    lab_extra.load()
    from replace_etcd.cli.commands.lab import break_lab  # noqa: PLC0415 - loaded when it runs

    running.run(break_lab(directory, replica, node, fault))


@app.command("power-on")
def power_on(
    *,
    directory: Directory,
    node: Annotated[str, typer.Argument(metavar="NODE", help="Node that lab break has turned off.")],
) -> None:
    """Turn on a node of a running lab again."""
    lab_extra.load()
    from replace_etcd.cli.commands.lab import turn_on  # noqa: PLC0415 - loaded when it runs

    running.run(turn_on(directory, node))


@app.command()
def status(*, directory: Directory, as_json: options.AsJson = False) -> None:
    """Show the members, pods and nodes of a running lab."""
    lab_extra.load()
    from replace_etcd.cli.commands.lab import print_status  # noqa: PLC0415 - loaded when it runs

    running.run(print_status(directory, as_json=as_json))

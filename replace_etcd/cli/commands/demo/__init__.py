"""`replace-etcd demo`: a whole replacement on this machine in a minute, with a verdict at the end."""

from pathlib import Path
from typing import Annotated

import typer

from replace_etcd.cli import options
from replace_etcd.cli.commands.lab import require_lab
from replace_etcd.cli.exits import async_command

Replica = Annotated[
    str | None,
    typer.Option(metavar="POD|leader", help="The member to destroy.", show_default="the second, kube-etcd-1"),
]
Fault = Annotated[
    options.DemoFaultName | None,
    typer.Option(
        help="How the member is destroyed; quorum destroys two members, and recovers the cluster.",
        show_default="corrupt-wal; hang for bitnami, whose image repairs the other faults",
    ),
]
ControlPlane = Annotated[
    options.ControlPlaneName | None,
    typer.Option(
        "--kubernetes",
        help="The control plane; the real one comes from conda-forge, or from the directory KUBEBUILDER_ASSETS.",
        show_default="real if it is installed, else simulated",
    ),
]
Keep = Annotated[bool, typer.Option("--keep", help="Keep everything running at the end, until Ctrl-C.")]
JsonFile = Annotated[
    Path | None, typer.Option("--json", metavar="FILE", help="Write the report as JSON to this file.")
]


@async_command(on_interrupt="interrupted; stopping everything")
async def demo(
    *,
    replica: Replica = None,
    fault: Fault = None,
    etcd: options.Etcd = None,
    kubernetes: ControlPlane = None,
    database_size: options.DatabaseSize = "0",
    pod_management: options.PodManagement = "OrderedReady",
    shape: options.Shape = None,
    pdb: options.Pdb = None,
    drain: options.Drain = None,
    keep: Keep = False,
    json_file: JsonFile = None,
) -> int:
    """Destroy an etcd member of a lab and replace it, while a client keeps writing.

    Starts a Temporal server, an admin cluster with three nodes and a real
    three-member etcd, and the worker; writes continuously, destroys one
    member, runs the workflow, and checks the result.

    Exit code 0 only if the member was replaced, no write was lost, no
    healthy member restarted, and everything is as it was before.
    """
    require_lab()
    from lab.binaries import default_control_plane  # noqa: PLC0415 - only now importable
    from replace_etcd.cli.commands.demo import run  # noqa: PLC0415 - it imports the lab

    lab = options.LabChoice(etcd, kubernetes or default_control_plane(), database_size, pod_management, shape)
    usual: options.FaultName = "hang" if shape == "bitnami" else "corrupt-wal"
    chosen = run.DemoOptions(
        replica,
        fault or usual,
        lab,
        pdb,
        drain,
        keep=keep,
        default_control_plane=kubernetes is None,
        json_file=json_file,
    )
    return await run.run_demo(chosen)

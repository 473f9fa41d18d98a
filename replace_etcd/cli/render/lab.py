"""The tables of `lab status`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rich.console import Console
from rich.table import Table

if TYPE_CHECKING:  # the lab is an optional extra
    from lab.models import LabStatus


def print_lab_status(console: Console, status: LabStatus) -> None:
    """Print the versions, then the members, pods and nodes of a lab."""
    destroyed = f"; {status.failed} was destroyed: {status.fault}" if status.failed else ""
    console.print(f"etcd {status.etcd}, Kubernetes {status.kubernetes}{destroyed}", markup=False)
    members = Table("MEMBER", "ID", "STATE", box=None, pad_edge=False)
    for member in status.members:
        state = ["learner" if member.learner else "voter", "healthy" if member.healthy else "not healthy"]
        state += ["leader"] if member.name == status.leader else []
        members.add_row(member.name or "(not started)", member.id, ", ".join(state))
    pods = Table("POD", "NODE", "STATE", "RESTARTS", box=None, pad_edge=False)
    for pod in status.pods:
        pods.add_row(
            pod.name, pod.node, "Ready" if pod.ready else f"{pod.phase}, not Ready", str(pod.restarts)
        )
    nodes = Table("NODE", "STATE", box=None, pad_edge=False)
    for node, ready in status.nodes.items():
        turned_off = ", turned off" if node in status.off else ""
        nodes.add_row(node, ("Ready" if ready else "not Ready") + turned_off)
    for table in (members, pods, nodes):
        console.print(table)
        console.print()

"""Reports which parts of the demo are real programs, with their versions and origins, and which are simulated."""

from __future__ import annotations

import asyncio

from lab import binaries
from lab.models import LabStatus
from lab.options import LabOptions
from replace_etcd.cli.options import ControlPlaneName


def control_plane(asked: ControlPlaneName | None) -> ControlPlaneName:
    """Return the kind of control plane that the demo runs."""
    return asked or binaries.default_control_plane()


async def describe(options: LabOptions, status: LabStatus) -> list[str]:
    """Return a line for each program of the running lab."""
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
    return [
        *lines,
        f"real: Kubernetes {status.kubernetes} ({names}), from {binaries.origin(folder)}",
        "simulated: the nodes, whose pods are processes in Linux namespaces",
    ]

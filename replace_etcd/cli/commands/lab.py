"""`lab up`, `lab break`, `lab power-on`, `lab status`: the admin cluster on this machine."""

from __future__ import annotations

import asyncio
import shlex
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import NoReturn

from pydantic import ValidationError
from rich.console import Console
from rich.table import Table

from lab.binaries import MissingBinary, temporal_program
from lab.client import LabClient, LabError
from lab.fixture import etcdctl_options, facts_of
from lab.fixture.names import NAMESPACE, node_of
from lab.layout import Layout
from lab.models import LabStatus
from lab.options import LabOptions
from lab.runner import running_lab
from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.cli.options import FaultName, LabChoice
from replace_etcd.cli.views import Narrator

POLL_SECONDS = 5.0
NOTICE_SECONDS = 0.5
ROOM_ELSEWHERE = {"shapes": ("soft-anti-affinity",), "spare_disk": True}
"""So that `--new-volume` can move the member of a dead node to another one."""
TEMPORAL = "127.0.0.1:7233"
"""Where `temporal server start-dev` listens."""


def lab_options(choice: LabChoice) -> LabOptions:
    """Validate the options as typed; an invalid one is named by its option."""
    given = asdict(choice) | {"etcd": choice.etcd.resolve() if choice.etcd else None}
    try:
        return LabOptions.model_validate(given)
    except ValidationError as error:
        problem = error.errors(include_url=False)[0]
        option = str(problem["loc"][0]).replace("_", "-")
        raise CliError(f"--{option}: {problem['msg'].removeprefix('Value error, ')}") from None


@asynccontextmanager
async def lab_errors() -> AsyncIterator[None]:
    """Turn errors of the lab into a `CliError`."""
    try:
        yield
    except (LabError, MissingBinary) as error:
        raise CliError(str(error)) from None


async def run_lab(directory: Path, choice: LabChoice, nodes: str = "simulated", spare_nodes: int = 0) -> int:
    """Run a lab until Ctrl-C, or until it fails."""
    narrator = Narrator(Console(highlight=False))
    options = lab_options(choice).model_copy(
        update={**ROOM_ELSEWHERE, "nodes": nodes, "spare_nodes": spare_nodes}
    )
    async with lab_errors(), running_lab(options, directory, progress=narrator.say) as lab:
        status = await lab.status()
        narrator.say(f"the lab is ready: etcd {status.etcd}, Kubernetes {status.kubernetes}")
        narrator.console.print(usage(lab.layout, options), markup=False, soft_wrap=True)
        with suppress(asyncio.CancelledError):
            await _until_it_fails(lab)
    return Exit.OK


def usage(layout: Layout, options: LabOptions) -> str:
    """Commands for other terminals."""
    shape = facts_of(options)
    first, second, *_ = shape.replicas(options.members)
    etcdctl = " ".join(["etcdctl", *etcdctl_options(options, first)])
    directory = shlex.quote(str(layout.directory))
    sections = {
        "First, in each other terminal:": _environment(layout),
        "Leave these two running:": [
            f"{shlex.quote(str(temporal_program()))} server start-dev --http-port 7243"
            " --dynamic-config-value frontend.enableServerVersionCheck=false",
            "python -m worker",
        ],
        "Destroy a member, and replace it:": [
            f"replace-etcd lab break {second} --dir {directory}",
            f"replace-etcd plan --user-cluster {NAMESPACE}",
            f"replace-etcd start --user-cluster {NAMESPACE} --watch",
        ],
        "Turn off a node, move its member, and turn it on again:": [
            f"replace-etcd lab break --node {node_of(second)} --dir {directory}",
            f"replace-etcd start --node {node_of(second)} --new-volume --watch",
            f"replace-etcd lab power-on {node_of(second)} --dir {directory}",
        ],
        "Look at it:": [
            f"replace-etcd lab status --dir {directory}",
            "kubectl get pods -A -o wide",
            f"kubectl -n {NAMESPACE} exec {first} -c {shape.container} -- {etcdctl} member list -w table",
        ],
    }
    lines = [
        line for title, typed in sections.items() for line in ("", title, *(f"  {each}" for each in typed))
    ]
    return "\n".join([*lines, "", "Ctrl-C stops the lab."])


def _environment(layout: Layout) -> list[str]:
    """Names everything that belongs to the lab, so that no worker of the lab serves a real Temporal or audit."""
    variables = {
        "KUBECONFIG": layout.kubeconfig,
        "REPLACE_ETCD_AUDIT": f"sqlite:///{layout.audit}",
        "TEMPORAL_ADDRESS": TEMPORAL,
    }
    activate = [f". {shlex.quote(sys.prefix)}/bin/activate"] if sys.prefix != sys.base_prefix else []
    return activate + [f"export {name}={shlex.quote(str(value))}" for name, value in variables.items()]


async def _until_it_fails(lab: LabClient) -> NoReturn:
    """Asking a lab that has ended for its status raises `LabError`."""
    while True:
        await lab.status()
        await asyncio.sleep(POLL_SECONDS)


async def break_lab(directory: Path, replica: str | None, node: str | None, fault: FaultName) -> int:
    """Destroy a member of a running lab, or turn off a node."""
    if (replica is None) == (node is None):
        raise CliError("name the pod of a member, or a node with --node")
    async with lab_errors(), LabClient(directory) as lab:
        if node is not None:
            await _turn_off(lab, node)
        elif replica is not None:
            _print(f"{await lab.destroy(replica, fault)} is destroyed: {fault}")
    return Exit.OK


async def _turn_off(lab: LabClient, node: str) -> None:
    """Until Kubernetes has noticed, nothing can be planned for the node."""
    await lab.power_off(node)
    _print(f"{node} is turned off; Kubernetes takes almost a minute to notice")
    while (await lab.status()).nodes[node]:  # noqa: ASYNC110 - only the lab tells
        await asyncio.sleep(NOTICE_SECONDS)
    _print(f"{node} is not Ready. To turn it on again:")
    _print(f"  replace-etcd lab power-on {node} --dir {shlex.quote(str(lab.layout.directory))}")


async def turn_on(directory: Path, node: str) -> int:
    """Turn on a node of a running lab again."""
    async with lab_errors(), LabClient(directory) as lab:
        await lab.power_on(node)
    _print(f"{node} is turned on; its pods are starting")
    return Exit.OK


def _print(text: str) -> None:
    Console(highlight=False).print(text, markup=False, soft_wrap=True)


async def print_status(directory: Path, *, as_json: bool) -> int:
    """Print the members, pods and nodes of a running lab."""
    async with lab_errors(), LabClient(directory) as lab:
        status = await lab.status()
    if as_json:
        print(status.model_dump_json(indent=2))  # noqa: T201 - no colours, no wrapping
    else:
        _print_tables(Console(highlight=False), status)
    return Exit.OK


def _print_tables(console: Console, status: LabStatus) -> None:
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

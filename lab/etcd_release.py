"""Detects the features of the lab's etcd that differ between etcd releases."""

import re
from dataclasses import dataclass
from pathlib import Path

from lab.nodes import commands

LIVEZ_SINCE = {(3, 4): 29, (3, 5): 11}
"""The first patch release of each series that has /livez and /readyz; later series have always had them."""


@dataclass(frozen=True)
class EtcdRelease:
    """The features of one etcd binary."""

    flags: tuple[str, ...]
    """The flags that make a lab faster without changing the behaviour under test."""
    has_livez: bool


async def read_release(program: Path) -> EtcdRelease:
    """Run the etcd binary to find out which features it has."""
    text = await commands.run(str(program), "--help")
    version = await commands.run(str(program), "--version")
    return EtcdRelease(("--unsafe-no-fsync",) if "--unsafe-no-fsync" in text else (), has_livez(version))


def has_livez(version: str) -> bool:
    """Whether the release that `etcd --version` names serves /livez and /readyz."""
    match = re.search(r"(\d+)\.(\d+)\.(\d+)", version)
    if match is None:
        return True
    major, minor, patch = map(int, match.groups())
    return patch >= LIVEZ_SINCE.get((major, minor), 0)

"""Reads a lab's processes, mounts and links from the host. OWNER is a program that runs a lab until it is killed."""

import os
from pathlib import Path

OWNER = """
import asyncio, sys
from pathlib import Path
from lab.options import LabOptions
from lab.runner import running_lab

async def main():
    async with running_lab(LabOptions(), Path(sys.argv[1])):
        print("ready", flush=True)
        await asyncio.Event().wait()

asyncio.run(main())
"""


WITHOUT_NAMESPACES = (
    *("unshare", "--user", "--map-root-user", "sh", "-c"),
    'echo 0 >/proc/sys/user/max_user_namespaces && exec setpriv --bounding-set=-all --inh-caps=-all "$@"',
    "sh",
)
"""Runs a command as an ordinary container does. The limit is that of only this user namespace."""


def descendants(pid: int) -> set[int]:
    """Every process below this one, by pid, as the host sees them."""
    found: set[int] = set()
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        for child in map(int, children.read_text().split()):
            found |= {child} | descendants(child)
    return found


def every_process() -> set[int]:
    """Return the ids of all processes on the host."""
    return {int(name) for name in os.listdir("/proc") if name.isdigit()}


def mounted(directory: Path) -> bool:
    """Whether the path is a mount point on the host."""
    return str(directory) in Path("/proc/self/mountinfo").read_text()


def host_network() -> tuple[list[str], str]:
    """The host's links and routes."""
    return sorted(os.listdir("/sys/class/net")), Path("/proc/net/route").read_text()

"""Finds out how this machine lets a lab have its own namespaces, or why it does not."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

from lab.binaries import SBIN, has_system_program, system_program
from lab.client import LabError

ISOLATION = ("--pid", "--fork", "--kill-child", "--mount", "--net", "--mount-proc")
MAP_ROOT = ("--user", "--map-root-user")
PROBE = "ip link add probe0 type bridge && ip link add probe1 type veth peer name probe2 && mount -t tmpfs probe /tmp"
PACKAGES = {"unshare": "util-linux", "nsenter": "util-linux", "ip": "iproute2"}
SWITCHES = (
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
    ("kernel.unprivileged_userns_clone", "0", "1"),
    ("user.max_user_namespaces", "0", "15000"),
)
"""The settings that deny namespaces to ordinary users: the name, the value that denies, and a value that allows."""


class NoNamespaces(LabError):
    """This machine denies the namespaces, or lacks a program that sets them up."""

    def __init__(self, cause: str, remedy: str, wanted: str = "this lab") -> None:
        super().__init__(f"{wanted} needs Linux namespaces, and has none here ({cause}). {remedy}")
        self.cause = cause
        self.remedy = remedy

    def refusing(self, wanted: str) -> NoNamespaces:
        """Return the same error, with the name of what cannot do without namespaces."""
        return NoNamespaces(self.cause, self.remedy, wanted)


async def isolation() -> list[str]:
    """Return the `unshare` command that works here, as root or in a user namespace; else raise `NoNamespaces`."""
    if sys.platform != "linux":
        raise LabError("the lab needs Linux. Run the lab in a Linux container or a virtual machine")
    missing = [program for program in PACKAGES if not has_system_program(program)]
    if "unshare" in missing:
        raise _not_installed("unshare")
    cause = ""
    for prefix in [(), MAP_ROOT] if os.geteuid() == 0 else [MAP_ROOT]:
        command = [str(system_program("unshare")), *prefix, *ISOLATION]
        if cause := await _probe(command, "true" if missing else PROBE):
            continue
        if missing:  # only now, because no package would help where namespaces are denied
            raise _not_installed(missing[0])
        return command
    raise NoNamespaces(cause, _how_to_allow())


def _not_installed(program: str) -> NoNamespaces:
    return NoNamespaces(f"{program} is not installed", f"Install the package {PACKAGES[program]}")


async def _probe(command: list[str], script: str) -> str:
    """Run a script in new namespaces; return the error output, or nothing if the script succeeds."""
    trial = await asyncio.create_subprocess_exec(
        *command,
        "sh",
        "-c",
        script,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        env={**os.environ, "PATH": os.pathsep.join((os.environ.get("PATH", ""), *SBIN))},
    )
    _, errors = await trial.communicate()
    if trial.returncode == 0:
        return ""
    return (errors.decode(errors="replace").strip() or "refused").splitlines()[-1]


def _how_to_allow() -> str:
    if os.geteuid() == 0:
        return "Start the container with --privileged"
    for name, denying, allowing in SWITCHES:
        setting = Path("/proc/sys", *name.split("."))
        if setting.exists() and setting.read_text().strip() == denying:
            return f"Allow them to ordinary users: sudo sysctl {name}={allowing}"
    return "Run the command as root; a container must also be started with --privileged"

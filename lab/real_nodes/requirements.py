"""Checks that this machine can run real nodes, so that a missing requirement is reported before a kubelet fails."""

from __future__ import annotations

import os
from pathlib import Path

from lab.binaries import MissingBinary, node_folder, system_program
from lab.real_nodes import cgroups

PACKAGES = {
    "containerd": "containerd",
    "ctr": "containerd",
    "runc": "runc",
    "iptables": "iptables",
    "nsenter": "util-linux",
    "ldd": "libc-bin",
}
"""The Debian package of each program."""
CNI_FOLDERS = (Path("/usr/lib/cni"), Path("/opt/cni/bin"), Path("/usr/libexec/cni"))
CNI_PLUGINS = ("ptp", "host-local", "loopback")


def what_is_missing(assets: Path | None = None) -> str:
    """Return one sentence about what this machine lacks for real nodes; empty if it lacks nothing."""
    if os.geteuid() != 0:
        return "real nodes need root: run the command as root, or leave out --nodes real"
    missing = {program: package for program, package in PACKAGES.items() if not _is_installed(program)}
    if cni_folder() is None:
        missing["the CNI plugins"] = "containernetworking-plugins"
    if missing:
        packages = " ".join(dict.fromkeys(missing.values()))
        return f"real nodes need {', '.join(missing)}; on Debian and Ubuntu: apt install {packages}"
    if "overlay" not in Path("/proc/filesystems").read_text().split():
        return "real nodes need the overlay file system: modprobe overlay"
    if not os.access("/dev/kmsg", os.R_OK):
        return "real nodes need /dev/kmsg, which the kubelet reads; a container must be privileged to have it"
    try:
        node_folder(assets)
    except MissingBinary as error:
        return str(error)
    return cgroups.what_is_missing()


def cni_folder() -> Path | None:
    """Return the folder in which this machine's distribution keeps the CNI plugins."""
    complete = (folder for folder in CNI_FOLDERS if all((folder / name).exists() for name in CNI_PLUGINS))
    return next(complete, None)


def _is_installed(program: str) -> bool:
    try:
        system_program(program)
    except MissingBinary:
        return False
    return True

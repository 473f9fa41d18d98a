"""Checks that this machine can run real nodes, so that a missing requirement is reported before a kubelet fails."""

import os
import re
import subprocess
from pathlib import Path

from lab.binaries import MissingBinary, has_system_program, node_folder, system_program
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
KUBELET_WITH_V1, KUBELET_WITHOUT_V1ALPHA2 = (1, 23), (1, 26)
CONTAINERD_WITH_V1, CONTAINERD_WITHOUT_V1ALPHA2 = (1, 6), (2, 0)


def what_is_missing(assets: Path | None = None) -> str:
    """Return one sentence about what this machine lacks for real nodes; empty if it lacks nothing."""
    if os.geteuid() != 0:
        return "real nodes need root: run the command as root, or leave out --nodes real"
    missing = {program: package for program, package in PACKAGES.items() if not has_system_program(program)}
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
        kubelet = node_folder(assets) / "kubelet"
    except MissingBinary as error:
        return str(error)
    return cri_mismatch(kubelet, system_program("containerd")) or cgroups.what_is_missing()


def cri_mismatch(kubelet: Path, containerd: Path) -> str:
    """Return one sentence if the two programs have no version of the CRI in common; otherwise nothing."""
    of_kubelet, of_containerd = _release(kubelet), _release(containerd)
    if of_kubelet is None or of_containerd is None:
        return ""
    if of_kubelet < KUBELET_WITH_V1 and of_containerd >= CONTAINERD_WITHOUT_V1ALPHA2:
        return "a kubelet before 1.23 needs CRI v1alpha2, which containerd 2 lacks: put containerd 1.6 or 1.7 on PATH"
    if of_kubelet >= KUBELET_WITHOUT_V1ALPHA2 and of_containerd < CONTAINERD_WITH_V1:
        return "a kubelet from 1.26 on needs CRI v1, which containerd has from 1.6 on: put a newer containerd on PATH"
    return ""


def cni_folder() -> Path | None:
    """Return the folder in which this machine's distribution keeps the CNI plugins."""
    complete = (folder for folder in CNI_FOLDERS if all((folder / name).exists() for name in CNI_PLUGINS))
    return next(complete, None)


def _release(program: Path) -> tuple[int, int] | None:
    """Return the major and minor version; nothing for a build that does not know its version, and says 0.0.0."""
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    found = re.search(r" v?([1-9]\d*)\.(\d+)\.\d", said)
    return (int(found[1]), int(found[2])) if found else None

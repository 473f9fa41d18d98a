"""The first process of a node: it creates the node's namespaces and mounts, and then only keeps them alive.

The node sees the machine's programs, but has its own /run, /mnt, /var/lib and /var/log, so the kubelet and containerd
use their usual paths and write nothing to the machine. Arguments: name, disk, cgroups.
"""

import ctypes
import os
import signal
import socket
import sys
from pathlib import Path

from lab.nodes.container_init import MS_BIND, MS_REC, mount
from lab.real_nodes import cgroups

MS_SHARED = 1 << 20
NEW_MOUNT, NEW_CGROUP, NEW_UTS, NEW_NETWORK = 0x20000, 0x2000000, 0x4000000, 0x40000000
OWN_DIRECTORIES = ("run", "mnt", "var/lib", "var/log")
CONFIGURATION = Path("/var/lib/lab")
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""The kubelet would set these for the whole machine if it read other values, so plain files are mounted over them."""


def main() -> None:
    """Boot, print a line, and wait to be killed."""
    name, disk, *roots = sys.argv[1:]
    hierarchies = cgroups.hierarchies()
    _enter_namespaces([Path(root) for root in roots])
    socket.sethostname(name)
    _mount_disk(Path(disk))
    _mount_kernel_file_systems(hierarchies)
    mount("none", "/", None, MS_REC | MS_SHARED)  # the kubelet demands it, for mount propagation into pods
    os.write(sys.stdout.fileno(), b"booted\n")
    signal.pause()


def _enter_namespaces(roots: list[Path]) -> None:
    """Join the node's cgroups, then create its namespaces: a cgroup namespace is rooted at its creator's cgroup."""
    for root in roots:
        (root / "cgroup.procs").write_text("0")
    if ctypes.CDLL(None, use_errno=True).unshare(NEW_MOUNT | NEW_CGROUP | NEW_UTS | NEW_NETWORK) != 0:
        raise OSError(ctypes.get_errno(), f"unshare: {os.strerror(ctypes.get_errno())}")
    for root in roots:
        (root / cgroups.SYSTEM / "cgroup.procs").write_text("0")
    if cgroups.is_unified():
        cgroups.delegate(roots[0])
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


def _mount_disk(disk: Path) -> None:
    os.chdir(disk)  # relative paths still lead to the disk if it lies below a directory that is covered here
    for directory in OWN_DIRECTORIES:
        mount(directory, f"/{directory}", None, MS_BIND | MS_REC)
    resolver = Path("/etc/resolv.conf").resolve()
    if resolver.is_relative_to("/run"):  # systemd-resolved's link leads into the /run that is now covered
        resolver.parent.mkdir(parents=True, exist_ok=True)
        resolver.touch()
    if resolver.exists():
        mount(str(CONFIGURATION / "resolv.conf"), str(resolver), None, MS_BIND)


def _mount_kernel_file_systems(hierarchies: list[cgroups.Hierarchy]) -> None:
    for setting, value in KERNEL_SETTINGS.items():
        if Path("/proc/sys", setting).exists():
            file = Path("/run", setting.replace("/", "."))
            file.write_text(f"{value}\n")
            mount(str(file), f"/proc/sys/{setting}", None, MS_BIND)
    unified = cgroups.is_unified()
    mount("sysfs", "/sys", "sysfs")
    if unified:
        mount("cgroup2", str(cgroups.ROOT), "cgroup2")
        return
    mount("tmpfs", str(cgroups.ROOT), "tmpfs", 0, "mode=755")
    for hierarchy in hierarchies:
        hierarchy.mount_point.mkdir()
        named = "none," if hierarchy.controllers.startswith("name=") else ""
        mount("cgroup", str(hierarchy.mount_point), "cgroup", 0, named + hierarchy.controllers)
        if "," in hierarchy.controllers:
            for controller in hierarchy.controllers.split(","):
                (cgroups.ROOT / controller).symlink_to(hierarchy.mount_point.name)


if __name__ == "__main__":
    main()

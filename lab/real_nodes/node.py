"""One real node: its namespaces, its disk, and containerd, the kubelet and kube-proxy inside them."""

import asyncio
import os
import re
import shutil
import sys
from pathlib import Path

from lab.binaries import DEFAULT_PATH, SBIN, system_program
from lab.nodes import commands
from lab.nodes.container_init import MNT_DETACH, MS_BIND, MS_REC, mount, unmount
from lab.observe import until
from lab.pki import AdminPki
from lab.processes import Component
from lab.real_nodes import configuration, network, provisioner
from lab.real_nodes.boot import CONFIGURATION, MS_SHARED, OWN_DIRECTORIES
from lab.real_nodes.cgroups import NodeCgroups
from lab.real_nodes.configuration import NETWORK_DISKS, PROGRAMS, REGISTRY_HOSTS
from lab.real_nodes.containers import Container, running_containers

CSI_DRIVER = Path(__file__).with_name("csi_driver.py")
WITHOUT_DOCKER = (1, 24)
"""An older kubelet uses Docker unless it is told otherwise."""


async def read_release(kubelet: Path) -> tuple[int, ...]:
    """Return the major and the minor version of a kubelet."""
    return tuple(map(int, re.findall(r"\d+", await commands.run(str(kubelet), "--version"))[:2]))


class RealNode:
    """A node that can lose power, and whose kubelet can be stopped or frozen while its pods keep running."""

    def __init__(
        self, number: int, of: int, disk: Path, cgroups: NodeCgroups, release: tuple[int, ...]
    ) -> None:
        self.name = disk.name
        self.disk = disk
        self._number = number
        self._nodes = of
        self._cgroups = cgroups
        self._release = release
        self._has_csi_driver = False
        self._first: asyncio.subprocess.Process | None = None
        self._components: dict[str, Component] = {}

    @property
    def off(self) -> bool:
        """Whether the machine is turned off."""
        return self._first is None

    @property
    def running(self) -> bool:
        """Whether the kubelet runs."""
        return not self.off and self._components["kubelet"].running

    def install(self, pki: AdminPki, server: str, programs: Path, registry_hosts: Path, disks: Path) -> None:
        """Prepare the node's disk. Every node can mount the network `disks`."""
        configuration.write(self.path(CONFIGURATION), self.name, self._number, pki, server)
        for directory in OWN_DIRECTORIES:
            self.path(directory).mkdir(parents=True, exist_ok=True)
        for source, target in (
            (programs, PROGRAMS),
            (registry_hosts, REGISTRY_HOSTS),
            (disks, NETWORK_DISKS),
        ):
            self.path(target).mkdir()
            mount(str(source), str(self.path(target)), None, MS_BIND)
        # Shared with the node: the lab sees a file system that is mounted there, and it outlasts a loss of power.
        volumes = str(self.path("/mnt"))
        mount(volumes, volumes, None, MS_BIND | MS_REC)
        mount("none", volumes, None, MS_SHARED)

    def path(self, on_node: Path | str) -> Path:
        """Translate a path in the node's own directories to the path at which the lab can access it."""
        return self.disk / str(on_node).lstrip("/")

    async def start(self) -> None:
        """Turn the node on, and start or resume each component that is stopped or frozen."""
        if self.off:
            await self._boot()
        for name, argv in self._commands().items():
            if name not in self._components:
                command = [*self._command_prefix(), *argv]
                self._components[name] = Component(name, command, directory=self.path("/var/log"))
        for component in self._components.values():
            await component.start()
            component.resume()
            if component.name == "containerd":
                await until(self._containerd_listens)

    async def start_csi_driver(self) -> None:
        """Start the driver for provisioned volumes, now and whenever the node is turned on."""
        self._has_csi_driver = True
        await self.start()

    async def stop(self) -> None:
        """Kill the kubelet; the containers run on."""
        if not self.off:
            await self._components["kubelet"].kill()

    async def freeze(self) -> None:
        """Pause the kubelet, so that it appears to hang."""
        if not self.off:
            self._components["kubelet"].pause()

    async def lose_power(self) -> None:
        """Simulate a power loss: disconnect the node, then kill all its processes at once."""
        first, self._first = self._first, None
        await network.disconnect(self._number)
        await self._cgroups.kill()
        await asyncio.gather(*(component.wait() for component in self._components.values()))
        if first is not None:
            await first.wait()

    async def run(self, *argv: str) -> str:
        """Run a command on the node as root, and return its output."""
        try:
            return await commands.run(*self._command_prefix(), *argv)
        except commands.CommandFailed as error:
            message = str(error).removeprefix(" ".join(self._command_prefix()))
            raise commands.CommandFailed(f"{self.name}:{message}") from None

    def containers(self) -> list[Container]:
        """The containers that run now, the pods' sandboxes included."""
        return [] if self.off else running_containers(self.path("/run"))

    def check(self) -> None:
        """If a component other than kube-proxy has exited, raise an error that quotes the end of its log."""
        for component in self._components.values():
            if component.exit_code is not None and component.name != "kube-proxy":
                raise commands.CommandFailed(
                    f"{component.name} of {self.name} has ended:\n{component.last_words()}"
                )

    def erase_volumes(self) -> None:
        """Unmount and delete everything below /mnt."""
        volumes = self.path("/mnt")
        mounted = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
        for mount_point in reversed(mounted):
            if volumes in Path(mount_point).parents and os.path.ismount(mount_point):
                unmount(mount_point, MNT_DETACH)
        for entry in volumes.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()

    async def _boot(self) -> None:
        self._cgroups.create()
        shutil.rmtree(self.path("/run"))
        self.path("/run").mkdir()
        words = map(str, (self.name, self.disk, *self._cgroups.roots))
        first = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "lab.real_nodes.boot", *words),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        assert first.stdout is not None  # noqa: S101 - a pipe was asked for
        if not await first.stdout.readline():
            _, errors = await first.communicate()
            reason = errors.decode(errors="replace").strip().rpartition("\n")[2]
            raise commands.CommandFailed(f"{self.name} did not boot: {reason}")
        self._first = first
        self._components = {}
        await network.connect(self._number, self._nodes, first.pid)

    def _commands(self) -> dict[str, list[str]]:
        argv = {
            "containerd": ["containerd", f"--config={CONFIGURATION}/containerd.toml"],
            "kubelet": [
                f"{PROGRAMS}/kubelet",
                f"--config={CONFIGURATION}/kubelet.json",
                f"--kubeconfig={CONFIGURATION}/kubelet.kubeconfig",
                f"--node-ip={network.node_address(self._number)}",
                "--container-runtime-endpoint=unix:///run/containerd/containerd.sock",
                *(["--container-runtime=remote"] if self._release < WITHOUT_DOCKER else []),
            ],
            "kube-proxy": [f"{PROGRAMS}/kube-proxy", f"--config={CONFIGURATION}/kube-proxy.json"],
        }
        if self._has_csi_driver:
            zone = f"{provisioner.ZONE}={provisioner.zone_of(self._number)}"
            # Isolated mode keeps the script's folder, whose modules could hide others, out of the search path.
            program = (sys.executable, "-I", str(CSI_DRIVER))
            argv["csi-driver"] = [*program, provisioner.DRIVER, self.name, zone, str(NETWORK_DISKS)]
        return argv

    def _command_prefix(self) -> list[str]:
        """Return a command prefix that runs a command on the node, without the caller's environment (e.g. a proxy)."""
        if self._first is None:
            raise LookupError(f"{self.name} is turned off")
        namespaces = ("--mount", "--net", "--uts", "--cgroup", f"--target={self._first.pid}")
        path = os.pathsep.join((os.environ.get("PATH", DEFAULT_PATH), *SBIN))
        return [
            *self._cgroups.joining(),
            str(system_program("nsenter")),
            *namespaces,
            "env",
            "-i",
            f"PATH={path}",
        ]

    async def _containerd_listens(self) -> bool:
        containerd = self._components["containerd"]
        if not containerd.running:
            self.check()
        return self.path("/run/containerd/containerd.sock").exists()

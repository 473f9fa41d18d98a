"""Finds the containers of a real node in containerd's state directory, so that a fault needs no API server."""

import json
import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from lab.observe import until

TASKS = "containerd/io.containerd.runtime.v2.task/k8s.io"


@dataclass(frozen=True)
class Container:
    """The first process of a container, by its pid in the lab's PID namespace."""

    namespace: str
    pod: str
    name: str
    """Empty for the pod's sandbox, which holds its network namespace."""
    pid: int

    @property
    def running(self) -> bool:
        """Whether the process has not exited; a process that SIGSTOP has paused counts as running."""
        return Path(f"/proc/{self.pid}/root").exists()

    def signal(self, number: int) -> None:
        """Send a signal; nothing happens when the process has ended."""
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    async def wait(self) -> None:
        """Wait until the process has ended."""

        async def ended() -> bool:
            return not self.running

        await until(ended)


def running_containers(run: Path) -> list[Container]:
    """List the containers that run on the node with this /run."""
    found = []
    for bundle in (run / TASKS).glob("*"):
        with suppress(OSError, ValueError):  # the container is being created or removed
            annotations = json.loads((bundle / "config.json").read_text())["annotations"]
            namespace, pod, name = (
                annotations.get(f"io.kubernetes.cri.{key}", "")
                for key in ("sandbox-namespace", "sandbox-name", "container-name")
            )
            found.append(Container(namespace, pod, name, int((bundle / "init.pid").read_text())))
    return [container for container in found if container.running]

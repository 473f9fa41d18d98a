"""The control plane of the lab: a real one from KUBEBUILDER_ASSETS, or a simulated one of our own.

Both are started the same way and answer the same API; tests/lab/simulation/test_side_by_side.py compares them. Either
runs on the host's loopback, for tests, or inside the lab's network namespace.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from lab.processes import Component


class ControlPlane(Protocol):
    """The interface that the real and the simulated control plane offer to the lab and the tests."""

    version: str
    """`v1.34.4`, or `simulated`; known once it has started."""
    url: str
    """The API server's address, as seen from the process that started it; set by `start`."""
    kubeconfig: Path
    """The administrator's kubeconfig (group system:masters) for that address."""

    @property
    def components(self) -> Mapping[str, Component]:
        """The processes by name, so that faults can kill, pause or restart them; both kinds have `kube-apiserver`."""

    async def start(self) -> None:
        """Start the control plane, and return when its API answers and its controllers are running."""

    async def until_ready(self) -> None:
        """Wait until the API server answers, after a component was started again."""

    async def stop(self) -> None:
        """Stop all processes of the control plane."""


class ControlPlaneFailed(Exception):
    """A control plane did not come up; the message ends with the log's last lines."""

"""The control socket requests for an image, and for a new user cluster."""

from pathlib import Path
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict

ToolSet = Literal["none", "sh", "busybox", "debian"]
"""The programs in an image: none, only a shell, a shell with Alpine's utilities, or bash with the GNU utilities."""


class Image(BaseModel):
    """A container image that is built from files of this machine."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    name: str
    tools: ToolSet = "debian"
    etcd: Path | None = None
    """The folder with the etcd, etcdctl and etcdutl that the image has in /usr/local/bin."""
    files: dict[str, Path] = {}
    """Further files of this machine, by their path in the image."""
    layer: Path | None = None
    """A tar archive with further files, for whole directories."""
    entrypoint: list[str] = []
    user: str = ""


class Reset(BaseModel):
    """A request to recreate the user cluster, with its differences from the options that the lab was started with."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    options: dict[Literal["etcd", "pod_management", "shape", "shapes", "database_size"], Any] = {}
    """Fields of LabOptions."""
    patch: list[dict[str, Any]] = []
    """A JSON patch for etcd's StatefulSet, applied before the StatefulSet is created."""
    images: list[Image] = []
    """Images to publish beside those of the fixture, or in their place."""
    neighbours: bool = True
    """Whether etcd has other workloads beside it, which a drain evicts or a recovery stops."""
    provisioner: bool = False
    """Add the storage class `attached`, whose volumes are created on demand, each in one zone. It needs grpcio."""
    empty: bool = False
    """Create no user cluster, which leaves the nodes to a chart. Until the next reset there is nothing to judge."""

"""The requests that only a lab with real nodes takes over its control socket."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict

ToolSet = Literal["none", "sh", "busybox", "debian"]
"""No program; a shell alone; a shell and the utilities of Alpine; bash and the GNU utilities."""


class Image(BaseModel):
    """A container image that is built from files of this machine."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    name: str
    tools: ToolSet = "debian"
    etcd: Path | None = None
    """The folder with the etcd, etcdctl and etcdutl that the image has in /usr/local/bin."""
    files: dict[str, Path] = {}
    """Further files of this machine, by their path in the image."""
    entrypoint: list[str] = []
    user: str = ""


class Reset(BaseModel):
    """How the next user cluster differs from the one with which the lab was started."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    options: dict[Literal["etcd", "pod_management", "shape", "shapes", "database_size"], Any] = {}
    """Fields of LabOptions."""
    patch: list[dict[str, Any]] = []
    """A JSON patch for etcd's StatefulSet, applied before the StatefulSet is created."""
    images: list[Image] = []
    """Images to publish beside those of the fixture, or in their place."""

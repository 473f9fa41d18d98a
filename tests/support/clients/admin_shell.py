"""Runs the commands of the manual's installations as their reader would."""

import json
import os
import shutil
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import Any

from lab.binaries import control_plane_folder
from tests.support.repository.documents import CODE_BLOCK, ROOT, page, section

Json = dict[str, Any]
WAYS = {
    "Helm": ("team/helm", "Install the chart"),
    "Helm with an audit and snapshots": ("team/helm", "Install with an audit and snapshots"),
    "Helm with mTLS": ("team/helm", "Connect to Temporal with mTLS"),
    "Helm for GKE on-prem": ("team/gke-on-prem", "Install"),
    "Kustomize": ("team/helm", "Install with Kustomize"),
    "Kustomize for GKE on-prem": ("team/helm", "Kustomize for GKE on-prem"),
    "Permissions of a process": ("team/compose", "Grant the permissions"),
    "Kubeconfig of a process": ("team/compose", "Create the kubeconfig"),
    "Optional permissions": ("team/permissions", "Optional permissions"),
}
"""The page and the section that have the commands of each installation."""


class AdminShell:
    """A shell in a copy of `deploy`, as the administrator of an API server."""

    def __init__(self, directory: Path, kubeconfig: Path) -> None:
        self._directory = directory
        path = f"{control_plane_folder()}:{os.environ['PATH']}"
        self._environment = {"HOME": str(directory), "PATH": path, "KUBECONFIG": str(kubeconfig)}
        shutil.copytree(ROOT / "deploy", directory / "deploy", symlinks=True)

    def run(self, script: str, feed: str = "") -> str:
        """Run a bash script that stops at its first error, and return its output."""
        command = ["bash", "-euo", "pipefail", "-c", script]
        done = subprocess.run(
            command,
            cwd=self._directory,
            env=self._environment,
            input=feed,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def get(self, *words: str) -> list[Json]:
        """The objects that `kubectl get` finds."""
        found: list[Json] = json.loads(self.run(f"kubectl get {' '.join(words)} --output json"))["items"]
        return found


def settings_of(container: Json, sources: list[Json]) -> dict[str, str]:
    """The variables that a container gets from these ConfigMaps and Secrets."""
    named, environment = {source["metadata"]["name"]: source for source in sources}, {}
    for source in container["envFrom"]:
        ((kind, reference),) = source.items()
        for name, value in named[reference["name"]]["data"].items():
            environment[name] = b64decode(value).decode() if kind == "secretRef" else value
    return environment


def commands_of(way: str) -> list[str]:
    """The code blocks in a section of the manual."""
    name, title = WAYS[way]
    return CODE_BLOCK.findall(section(page(name), title))

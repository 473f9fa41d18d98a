"""Reads `docker-compose.yml` with its files of variables."""

import re
import subprocess
from typing import Any

import yaml

from tests.support.repository.documents import ROOT

COMPOSE: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text())
SERVICES: dict[str, dict[str, Any]] = COMPOSE["services"]


def environment_of(name: str) -> dict[str, str]:
    """Return the unexpanded variables of a service, without those of the user's optional files."""
    service = SERVICES[name]
    files = [ROOT / file["path"] for file in service.get("env_file", []) if file.get("required", True)]
    text = "".join(file.read_text() for file in files)
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE)) | service.get("environment", {})


def expanded(text: str, variables: dict[str, str]) -> str:
    """Compose expands variables like a shell."""
    command = ["sh", "-c", f'printf %s "{text}"']
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=True).stdout

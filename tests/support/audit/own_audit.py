"""Keeps workers that tests and benchmarks start from writing to the audit store of whoever runs them."""

import json
import os
from pathlib import Path
from typing import Any

AUDIT = "REPLACE_ETCD_AUDIT"


def own_audit(directory: Path) -> dict[str, str]:
    """Return the setting that puts a worker's audit store in this directory, or disables it if auditing is off."""
    switched_off = os.environ.get(AUDIT) == ""
    return {AUDIT: "" if switched_off else f"sqlite:///{directory / 'audit.db'}"}


def kept_audit(directory: Path) -> dict[str, str]:
    """Return the setting for a test that reads its worker's audit, with `newest_summary`."""
    return {AUDIT: f"sqlite:///{directory / 'audit.db'}"}


async def newest_summary(product: Any, name: str) -> dict[str, list[str]]:
    """Return the summary of a run, as `audit show` has it."""
    code, output, errors = await product.run_cli("audit", "show", name, "--json")
    assert code == 0, errors
    summary: dict[str, list[str]] = json.loads(output)["summary"]
    return summary

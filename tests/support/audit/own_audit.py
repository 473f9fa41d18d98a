"""Keeps workers that tests and benchmarks start from writing to the audit store of whoever runs them."""

from __future__ import annotations

import os
from pathlib import Path

AUDIT = "REPLACE_ETCD_AUDIT"


def own_audit(directory: Path) -> dict[str, str]:
    """Return the setting that puts a worker's audit store in this directory, or disables it if auditing is off."""
    switched_off = os.environ.get(AUDIT) == ""
    return {AUDIT: "" if switched_off else f"sqlite:///{directory / 'audit.db'}"}

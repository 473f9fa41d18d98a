"""Finds the programs that were installed with the virtual environment."""

import shutil
import sys
from pathlib import Path


def beside_python(name: str) -> str:
    """Return the path of a program in this virtual environment, or else on PATH."""
    beside = Path(sys.executable).with_name(name)
    found = str(beside) if beside.exists() else shutil.which(name)
    assert found, f"{name} is not installed; run make setup"
    return found

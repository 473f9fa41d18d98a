"""Runs a command, and fails if any of its processes resolves an external name or contacts another machine.

CI runs all tests this way: `python -m tests.support.network pytest ...`.
"""

import asyncio
import json
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.network.watched import watching


def main(*command: str) -> int:
    """Return the command's exit code, or 1 if the command succeeded but attempted an external connection."""
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder) / "report.json"
        code = subprocess.run([*asyncio.run(watching(report)), *command], check=False).returncode
        found: list[str] = json.loads(report.read_text()) if report.exists() else []
    if found:
        print("tried to leave this machine:", *found, sep="\n  ", file=sys.stderr)  # noqa: T201
    return code or int(bool(found))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

"""Runs the cells whose names match, and prints the whole table.

python -m tests.lab.disturbances "free space/cordon" --results table.jsonl
"""

import argparse
import asyncio
import os
import re
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from tests.lab.disturbances.cells import CELLS
from tests.lab.disturbances.table import Table
from tests.support.suite.frugal import FRUGAL


def main():
    """Return 0 if every matching cell is clean; the table is printed after Ctrl-C too."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "cells", nargs="?", help="a regular expression; '.' matches all; without it, nothing runs"
    )
    parser.add_argument(
        "--results", type=Path, help="keep the verdicts in this file, and skip the cells that it has"
    )
    parser.add_argument("--again", action="store_true", help="repeat the kept cells that are not clean")
    parser.add_argument("--labs", type=int, default=3, help="how many labs run at a time (default: 3)")
    arguments = parser.parse_args()
    wanted = [cell for cell in CELLS if arguments.cells and re.search(arguments.cells, cell.name)]
    if arguments.cells and not wanted:
        parser.error(f"no cell matches; a name looks like this: {CELLS[0].name}")
    os.environ.update(FRUGAL)
    with tempfile.NamedTemporaryFile(prefix="verdicts-") as temporary:
        table = Table(arguments.results or Path(temporary.name))
        done = {name for name, verdict in table.verdicts.items() if verdict.is_clean or not arguments.again}
        with suppress(KeyboardInterrupt):
            asyncio.run(table.run([cell for cell in wanted if cell.name not in done], arguments.labs))
    print(table)  # noqa: T201 - the runner's output
    return 1 if table.problems(wanted) else 0


if __name__ == "__main__":
    sys.exit(main())

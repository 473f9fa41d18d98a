"""Runs the cells of a recovery whose names match, also cells that no test wants, and prints the table.

python -m tests.lab.matrix.recovery "restore/switch_data x twin"
"""

import argparse
import asyncio
import re
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from tests.lab.matrix.recovery.cells import CELLS
from tests.lab.matrix.recovery.matrix import Matrix


def main():
    """Return 0 if every matching cell is clean; the table is printed after Ctrl-C too."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cells", help="a regular expression for the names of cells; '.' matches all")
    pattern = parser.parse_args().cells
    if not (wanted := [cell for cell in CELLS if re.search(pattern, cell.name)]):
        parser.error(f"no cell matches; a name looks like this: {CELLS[0].name}")
    with tempfile.TemporaryDirectory(prefix="faults-") as directory:
        matrix = Matrix(Path(directory), wanted)
        with suppress(KeyboardInterrupt):
            asyncio.run(matrix.run())
    print("\n".join([matrix.table, matrix.summary, *matrix.problems]))  # noqa: T201 - the runner's output
    return 1 if matrix.problems else 0


if __name__ == "__main__":
    sys.exit(main())

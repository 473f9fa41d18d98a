"""The table on real etcd: every row, in the shards."""

import pytest

from tests.lab.disturbances.cells import CELLS, PROCEDURES, name_of
from tests.lab.disturbances.table import Table

pytestmark = [pytest.mark.needs("namespaces", "kubernetes"), pytest.mark.timeout(3600)]


@pytest.mark.tier("all")
@pytest.mark.parametrize("procedure", PROCEDURES, ids=name_of)
async def test_row(procedure, tmp_path):
    cells = [cell for cell in CELLS if cell.procedure is procedure]
    table = Table(tmp_path / "verdicts.jsonl")
    await table.run(cells)
    assert not table.problems(cells), str(table)

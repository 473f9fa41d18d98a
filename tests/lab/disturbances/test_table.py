"""The table on real etcd: a covering set of cells in CI, and every row in the shards."""

import pytest

from tests.lab.disturbances.cells import CELLS, IN_CI, PROCEDURES, name_of
from tests.lab.disturbances.table import Table

pytestmark = [pytest.mark.needs("namespaces", "kubernetes"), pytest.mark.timeout(3600)]


async def assert_clean(cells, directory):
    table = Table(directory / "verdicts.jsonl")
    await table.run(cells)
    assert not table.problems(cells), str(table)


@pytest.mark.tier("ci")
async def test_each_procedure_and_each_disturbance_once(tmp_path):
    await assert_clean([cell for cell in CELLS if cell.name in IN_CI], tmp_path)


@pytest.mark.tier("all")
@pytest.mark.parametrize("procedure", PROCEDURES, ids=name_of)
async def test_row(procedure, tmp_path):
    await assert_clean([cell for cell in CELLS if cell.procedure is procedure], tmp_path)

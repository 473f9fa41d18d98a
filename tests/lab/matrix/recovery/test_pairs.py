"""The fault matrix of a recovery in pairs, on real etcd and the real control plane.

Every step and every compensation fails once and loses a response once, and each other fault follows the switch. The
judge checks each run. Where etcd has no quorum afterwards, the next restore shows that every acknowledged write
is there.
"""

import pytest

from tests.lab.matrix.recovery.cells import PAIRS
from tests.lab.matrix.recovery.matrix import PARTS, Matrix

WITHIN = 1800
pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.needs("namespaces", "kubernetes"),
    pytest.mark.timeout(WITHIN + 120),
]


@pytest.mark.parametrize("part", PARTS)
async def test_every_pair_is_clean(part, tmp_path, add_to_summary):
    matrix = Matrix(
        tmp_path, [cell for cells in PARTS[part] for cell in cells if cell in PAIRS], kubernetes="real"
    )
    try:
        await matrix.run(WITHIN)
    finally:
        add_to_summary(f"Fault matrix of a recovery in pairs, {part}: {matrix.summary}.")
    assert not matrix.problems, "\n".join([matrix.table, *matrix.problems])

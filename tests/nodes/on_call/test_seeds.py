"""Seeds of the explorer that have to end as cured. `make on-call` plays others."""

import pytest

from tests.nodes.on_call.ground import releases
from tests.nodes.on_call.incidents import INCIDENTS, draw
from tests.nodes.on_call.judge import Verdict
from tests.nodes.on_call.run import explore
from tests.support.backends.real_nodes import ON_REAL_NODES

pytestmark = [*ON_REAL_NODES, *(pytest.mark.needs(f"etcd-{series}") for series in ("3.5", "3.6", "3.7"))]

SEED = 24
AT_ONCE = 4
NAMES = list(INCIDENTS)
FIRST_OF_INCIDENTS = 500


async def assert_cured(product, drawn, folder, add_to_summary):
    failed = []
    async for played in explore(product.backend, drawn, folder, at_once=AT_ONCE):
        add_to_summary(str(played))
        if played.verdict is not Verdict.CURED:
            failed.append((folder / str(played.seed) / "transcript.txt").read_text())
    assert not failed, "\n\n".join(failed)


@pytest.mark.tier("ci")
async def test_one_seed_is_cured(product, tmp_path, add_to_summary):
    await assert_cured(product, {SEED: draw(SEED, list(releases()))}, tmp_path, add_to_summary)


@pytest.mark.tier("all")
@pytest.mark.timeout(1800)  # the slowest group takes 12 minutes on two cores
@pytest.mark.parametrize(
    "names", [NAMES[first : first + AT_ONCE] for first in range(0, len(NAMES), AT_ONCE)], ids=",".join
)
async def test_each_incident_is_cured(product, tmp_path, add_to_summary, names):
    seeds = {FIRST_OF_INCIDENTS + NAMES.index(name): name for name in names}
    drawn = {seed: draw(seed, list(releases()), [name]) for seed, name in seeds.items()}
    await assert_cured(product, drawn, tmp_path, add_to_summary)

"""A drill passes on every shape of the lab. Shapes that edit different fields share one etcd."""

from typing import get_args

import pytest

from lab.fixture.shapes import SHAPES
from lab.options import LabOptions
from lab.real_nodes.models import Reset
from replace_etcd.cli.exits import Exit
from tests.nodes.test_drill import drill, unnoticed
from tests.support.backends.real_nodes import ON_REAL_NODES, reset
from tests.support.replacements.variants import IN_COMMAND, MANY_SHAPES

pytestmark = [*ON_REAL_NODES, pytest.mark.tier("all")]
COMBINED = [
    MANY_SHAPES,
    IN_COMMAND,
    ("flag-in-environment", "log-elsewhere"),
    ("flag-by-variable", "network-disks"),
]
ALONE = [(name,) for name in SHAPES if not any(name in shapes for shapes in COMBINED)]
PRODUCTS = get_args(get_args(LabOptions.model_fields["shape"].annotation)[0])


async def passes(product, *words):
    code, result = await drill(product, "--replica", product.backend.shape.replicas(3)[1], *words)
    assert (code, result["obstacles"]) == (Exit.OK, [])


@pytest.mark.parametrize("shapes", [*COMBINED, *ALONE], ids=lambda shapes: shapes[0])
async def test_each_shape_of_the_vendors_etcd(product, shapes):
    await reset(product, Reset(options={"shapes": shapes}))
    async with unnoticed(product):
        await passes(product)
        await passes(product, "--procedure", "in-place")


@pytest.mark.parametrize("shape", PRODUCTS)
async def test_each_other_product(product, shape):
    await reset(product, Reset(options={"shape": shape}))
    async with unnoticed(product):
        await passes(product)

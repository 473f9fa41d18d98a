"""A drill passes on every shape of the lab, unnoticed. Shapes that edit different fields share one etcd."""

import json
from typing import get_args

import pytest

from lab.fixture import facts_of
from lab.fixture.shapes import SHAPES
from lab.options import LabOptions
from replace_etcd.temporal.replacements import has_worker
from tests.support.product import NAMESPACE, nothing_lost, product_in_lab
from tests.support.replacements.variants import IN_COMMAND, MANY_SHAPES
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("all"), pytest.mark.timeout(600)]
COMBINED = [
    MANY_SHAPES,
    IN_COMMAND,
    ("flag-in-environment", "log-elsewhere"),
    ("flag-by-variable", "network-disks"),
]
ALONE = [(name,) for name in SHAPES if not any(name in shapes for shapes in COMBINED)]
PRODUCTS = get_args(get_args(LabOptions.model_fields["shape"].annotation)[0])
LABS = {
    **{shape: {"shape": shape} for shape in PRODUCTS},
    **{shapes[0]: {"shapes": shapes} for shapes in (*COMBINED, *ALONE)},
}
PROCEDURES = {"rendered-config-file": ("in-place",)}
"""The runbook cannot edit the flag in a file that the pod renders, so its drill is refused, like its replacement."""


@pytest.mark.parametrize("name", LABS)
async def test_a_drill_passes(tmp_path_factory, name):
    options = LabOptions.model_validate({"kubernetes": "simulated", **LABS[name]})
    directory = tmp_path_factory.mktemp("drill")
    words = ("drill", "--user-cluster", NAMESPACE, "--replica", facts_of(options).replicas(3)[1], "--json")
    async with product_in_lab(options, directory, REPLACE_ETCD_SNAPSHOT_DIR=str(directory)) as product:
        await product.lab.start_traffic()
        await until(lambda: has_worker(product.client, "replace-etcd"))
        members = await product.lab.members()
        for procedure in ("auto",) if options.shape else PROCEDURES.get(name, ("auto", "in-place")):
            code, printed, errors = await product.run_cli(*words, "--procedure", procedure)
            assert code == 0, json.loads(printed)["obstacles"] if printed else errors
        assert await product.lab.members() == members
        nothing_lost(await product.judgement())

"""With a failed member of each product, `discover`, `survey`, `doctor` and `plan` agree, and name only that product."""

import asyncio
import re
from pathlib import Path

import pytest

from lab.fixture import facts_of
from lab.options import LabOptions
from replace_etcd.temporal.replacements import has_worker
from tests.support.product import NAMESPACE, ProductHarness, product_in_lab, until

pytestmark = pytest.mark.tier("all")
COMMANDS = ("discover", "survey", "doctor", "plan --verbose")
# The record has one name for every product, because the janitor and the worker's role find it by that name.
FOREIGN = re.compile(
    r".*(?:gke|kube-etcd(?!-replacement)|on-?prem|kubeception|vendor|etcd\.local\.config|\{'|\['|all 1 ).*",
    re.I,
)


async def outputs(product: ProductHarness) -> dict[str, tuple[int | None, str]]:
    await until(lambda: has_worker(product.client, "replace-etcd"))
    answers = await asyncio.gather(
        *(product.run_cli(*each.split(), "--user-cluster", NAMESPACE, COLUMNS="1000") for each in COMMANDS)
    )
    found = {name: (code, out + errors) for name, (code, out, errors) in zip(COMMANDS, answers, strict=True)}
    assert [line for _, text in found.values() for line in FOREIGN.findall(text)] == []
    return found


@pytest.mark.parametrize(
    "shape", ["vcluster", "kamaji", "kcp", "karmada", "bitnami", "k0smotron", "kubermatic"]
)
async def test_commands_agree(tmp_path_factory: pytest.TempPathFactory, shape: str) -> None:
    options = LabOptions.model_validate({"shape": shape})
    facts, directory = facts_of(options), Path(tmp_path_factory.mktemp("agree"))
    async with product_in_lab(options, directory, REPLACE_ETCD_SNAPSHOT_DIR=str(directory)) as product:
        await product.destroy(facts.replicas(3)[1], "hang" if shape == "bitnami" else "corrupt-wal")
        found = await outputs(product)
        assert [code for code, _ in found.values()] == [0] * 4, found
        assert "  yes" in found["discover"][1]
        assert "  possible" in found["survey"][1]

        result = await product.result(await product.start())
        assert result.outcome == "replaced", result.reason
        assert FOREIGN.findall(result.model_dump_json(indent=1)) == []

        assert result.plan is not None
        steps = "\n".join(result.plan.actions)
        assert re.search(r"take a snapshot.*\nremove member", steps)
        assert set(re.findall(r"StatefulSet (\S+):", steps)) <= {f"{NAMESPACE}/{facts.stateful_set}"}
        listed = await product.kube.list("poddisruptionbudgets", NAMESPACE)
        budgets = {each["metadata"]["name"] for each in listed} - {"kube-apiserver-pdb"}
        assert set(re.findall(rf"PodDisruptionBudget (?:{NAMESPACE}/)?(?!with)([\w-]+)", steps)) == budgets

"""Two sets of data that both have writes: a person chooses by the printed commands alone, and can take it back."""

import pytest

from lab.fixture import facts_of
from lab.fixture.names import NAMESPACE, REPLICAS
from lab.options import LabOptions
from replace_etcd.kubernetes.pods.kept_data import LAST_HISTORY
from replace_etcd.replacement.preflight.old_data import LAST_START
from tests.support.product import product_in_lab
from tests.support.recoveries.recovery import next_question, write
from tests.support.recoveries.split import keys_of, split_off, typed
from tests.support.remedies.commands import carries_out, carry_out, check_of, command_lines
from tests.support.remedies.diagnosing import diagnosed_when, is_healthy

pytestmark = [pytest.mark.tier("ci"), pytest.mark.needs("namespaces"), pytest.mark.timeout(900)]
IN_ALL = pytest.mark.tier("all")
FIRST, SECOND, THIRD = REPLICAS
ROUTES = {f"route-{number}" for number in range(5)}
HEARTBEATS = {f"heartbeat-{number}" for number in range(10)}
"""More writes than `ROUTES`, so that the majority has the higher revision."""


def lab(directory, **fields):
    usual = {"shapes": ("on-delete",), "pod_management": "Parallel"} if "shape" not in fields else {}
    options = LabOptions(kubernetes="simulated", **usual, **fields)
    return product_in_lab(options, directory, REPLACE_ETCD_SNAPSHOT_DIR=str(directory))


def when(product, holds):
    return diagnosed_when(product.lab.kubeconfig, NAMESPACE, holds)


def has_next(kind, failed=1):
    def holds(etcd):
        diagnosis = etcd["diagnosis"]
        return diagnosis and (diagnosis["next"]["kind"], len(diagnosis["failed"])) == (kind, failed)

    return holds


async def split(product):
    """Return the two commands that `diagnose` prints for a member whose routes the majority lacks."""
    await split_off(product, FIRST, ROUTES)
    for key in HEARTBEATS:
        await write(product, SECOND, key)
    await when(product, has_next("decide"))
    code, output, _ = await product.run_cli("diagnose", "--user-cluster", NAMESPACE)
    assert (code, "5 keys (" in output, "10 keys (" in output) == (1, True, True), output
    return command_lines(output)


async def assert_all_have(product, keys, pods=REPLICAS):
    await when(product, is_healthy)
    assert [await keys_of(product, pod) for pod in pods] == [keys] * len(pods)


@carries_out(
    "diagnosis.advice.whose_data.remedy_to_decide", "diagnosis.advice.whose_data.remedy_to_bring_back"
)
async def test_the_majority_is_chosen_and_the_kept_data_is_brought_back(tmp_path):
    async with lab(tmp_path) as product:
        choices = await split(product)
        refused = await product.result(await product.start())
        assert (refused.outcome, [refusal.commands for refusal in refused.plan.refusals]) == (
            "refused",
            [choices],
        )

        result = await typed(product, choices[0])
        assert result.outcome == "replaced", result.reason
        await assert_all_have(product, HEARTBEATS)

        _, output, _ = await product.run_cli("diagnose", "--user-cluster", NAMESPACE, "--verbose")
        restore, _deletion = command_lines(output)
        result = await typed(product, restore)
        assert result.outcome == "recovered", result.reason
        await assert_all_have(product, ROUTES)


@IN_ALL
async def test_the_member_outside_is_chosen_and_the_majoritys_data_is_brought_back(tmp_path):
    async with lab(tmp_path) as product:
        result = await typed(product, (await split(product))[1])
        assert result.outcome == "recovered", result.reason
        await assert_all_have(product, ROUTES)

        kept = {directory["pod"]: directory for directory in (await when(product, is_healthy))["kept"]}
        assert list(kept) == list(REPLICAS)
        result = await typed(product, *kept[SECOND]["way_back"]["commands"])
        assert result.outcome == "recovered", result.reason
        await assert_all_have(product, HEARTBEATS)


@IN_ALL
async def test_an_empty_cluster_is_replaced_but_an_approval_does_not_cover_its_later_writes(tmp_path):
    async with lab(tmp_path) as product:
        await write(product, SECOND, "real")
        await split_off(product, FIRST, [])
        await when(product, lambda etcd: "the majority has all its data" in etcd["summary"])
        run = await product.start(require_approval=True)
        assert (await next_question(product, run)).waiting_for == "approval"
        await write(product, FIRST, "late")
        await run.execute_update("approve", {"approver": "ann"})
        refused = await product.result(run)
        assert [refusal.name for refusal in refused.plan.refusals] == ["whose data is right"]


@IN_ALL
async def test_two_of_five_outside_are_replaced_by_one_choice(tmp_path):
    async with lab(tmp_path, members=5) as product:
        await write(product, THIRD, "real")
        for pod in (FIRST, SECOND):
            await split_off(product, pod, [f"of-{pod}"])
        replacement, *recoveries = (await when(product, has_next("decide", failed=2)))["next"]["commands"]
        assert [recovery.rpartition(" ")[2] for recovery in recoveries] == [FIRST, SECOND]
        result = await typed(product, f"{replacement} --procedure in-place")
        assert result.outcome == "replaced", result.reason
        await assert_all_have(product, {"real"})
        assert [directory["pod"] for directory in (await when(product, is_healthy))["kept"]] == [
            FIRST,
            SECOND,
        ]


@IN_ALL
async def test_the_volume_of_a_further_member_stops_the_run_before_any_removal(tmp_path):
    async with lab(tmp_path, members=5) as product:
        await write(product, THIRD, "real")
        await split_off(product, SECOND, ROUTES)
        await product.etcdctl(SECOND, "defrag")  # the writes reach the database file
        for pod in (FIRST, SECOND):
            await product.lab.destroy(pod, "corrupt-wal")
        await when(product, has_next("repair", failed=2))  # the runbook, which is GKE on-prem's default
        members = await product.members(THIRD)
        stopped = await product.result(await product.start(procedure="in-place"))
        assert (stopped.outcome, await product.members(THIRD)) == ("rolled_back", members), stopped.reason
        assert f"{SECOND} has data that the survivors lack" in stopped.situation.cause

        result = await typed(product, stopped.situation.remedy[0].commands[1])
        assert result.outcome == "recovered", result.reason
        await assert_all_have(product, ROUTES)


@IN_ALL
async def test_without_a_shell_diagnose_names_the_first_and_the_newest_history(tmp_path):
    async with lab(tmp_path, shape="kamaji") as product:
        failed, source, _ = facts_of(LabOptions(shape="kamaji")).replicas(3)
        results = []
        for _ in range(2):
            await product.lab.destroy(failed, "corrupt-wal")
            results.append(await product.result(await product.start(source=source)))
            assert results[-1].outcome == "replaced", results[-1].reason
        # Kamaji's own certificate gets no hash, so that etcd is not known to be healthy.
        etcd = await when(product, lambda etcd: not etcd["diagnosis"])
        first = f".replace-etcd-old-{results[0].old_member_id}-history"
        assert [directory["path"] for directory in etcd["kept"]] == [first, LAST_HISTORY]
        assert list(etcd["kept_not_listed"]) == [failed]


@IN_ALL
@pytest.mark.needs("kubectl")
@carries_out("replacement.preflight.old_data.last_start")
async def test_the_survivors_last_start_is_shown_for_data_that_is_gone(tmp_path):
    async with lab(tmp_path) as product:
        await write(product, SECOND, "real")
        await product.lab.destroy(FIRST, "wipe")
        await when(product, lambda etcd: "its data is gone" in etcd["summary"])
        plan = (await product.result(await product.start(dry_run=True))).plan
        assert check_of(plan, LAST_START).verdict == "warn"
        await carry_out(plan, LAST_START, product.lab.kubeconfig, tmp_path)

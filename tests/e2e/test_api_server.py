"""A replacement continues by itself if a real API server dies, hangs, is overloaded or rejects the worker's token.

The faults are real: the API server and its etcd are killed and frozen, API Priority and Fairness rejects requests,
tokens become invalid, node agents die. Only the interrupted exec, which no signal can time, is injected on the
connection. Each test ends with the judge's verdict (judged.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from lab.client import LabClient
from lab.options import LabOptions
from replace_etcd.cluster import NODE
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from tests.support.backends.lab import newer_etcd
from tests.support.busy_api_server import too_busy_for
from tests.support.faults.proxy import Rule, drop_in_the_middle, on
from tests.support.judged import judged
from tests.support.meddling import Handle, into_the_drain, let_it_drain, nothing_left
from tests.support.product import (
    REAL,
    SIMULATED,
    WITHIN,
    ProductHarness,
    product_behind_proxy,
    product_in_lab,
    replaced,
)
from tests.support.waiting import until
from tests.support.worker_account import ACCOUNT, USER, identity, product_with_account

pytestmark = [pytest.mark.timeout(1320), pytest.mark.needs("namespaces")]

STEPS = (
    *("preflight", "claim_replacement_record", "take_node", "back_up_pod_disruption_budget"),
    *("join_existing_on_delete", "cordon_node", "create_utility_pod", "watch_failed_member"),
    *("delete_pod_disruption_budget", "evict_failed_pod", "protect_survivors"),
    *("drain_node", "wait_until_failed_pod_is_gone"),
    *("remove_member", "clean_data_directory", "delete_utility_pod", "add_member", "uncordon_node"),
    *("wait_for_voter", "promote_member", "restore_initial_cluster_state", "restart_replaced_pod"),
    *("restore_update_strategy", "restore_pod_disruption_budget", "verify_replacement"),
    "delete_replacement_record",
)
ALL_WITHIN = 1200.0
SLOWLY = {"REPLACE_ETCD_API_QPS": "4", "REPLACE_ETCD_API_BURST": "1"}
"""So that the short steps last long enough to be seen."""
WORST = ("preflight", "evict_failed_pod", "remove_member", "restart_replaced_pod")


@asynccontextmanager
async def judged_product(
    options: LabOptions, directory: Path, **settings: str
) -> AsyncIterator[ProductHarness]:
    """Start the product in a lab, and run the judge when the block ends."""
    async with product_in_lab(options, directory, **settings) as product, judged(product.lab, product.client):
        yield product


async def killed(lab: LabClient) -> None:
    """kill -9 of the API server and, where it has one, of its etcd; both come back with what was stored."""
    real = (await lab.status()).kubernetes != "simulated"
    await lab.control_plane("kill")
    if real:
        await lab.control_plane("kill", "etcd")
        await lab.control_plane("start", "etcd")
    await lab.control_plane("start")


async def at_each(
    product: ProductHarness, handle: Handle, steps: Sequence[str], fault: Callable[[], Awaitable[None]]
) -> set[str]:
    """Inject the fault once during each of these steps; return the steps that it hit."""
    met: set[str] = set()
    try:
        async with asyncio.timeout(ALL_WITHIN):
            while (now := await product.progress(handle)).outcome is None:
                if now.current and now.current in set(steps) - met:
                    met.add(now.current)
                    await fault()
                await asyncio.sleep(0.02)  # only a query tells
    except TimeoutError:
        raise AssertionError(f"no end: {now.model_dump_json()}; {await failure(handle)}") from None
    return met


async def failure(handle: Handle) -> str:
    """What the last attempt of the step under way failed with; empty where none has."""
    activities = (await handle.describe()).raw_description.pending_activities
    return next((one.last_failure.message for one in activities if one.HasField("last_failure")), "")


async def _has_failed(handle: Handle) -> bool:
    return bool(await failure(handle))


@pytest.mark.parametrize(
    ("steps", "kubernetes"),
    [
        pytest.param(WORST, *REAL.values, marks=[*REAL.marks, pytest.mark.tier("all")]),
        pytest.param(WORST, "simulated", marks=pytest.mark.tier("all")),
        pytest.param(STEPS, "simulated", marks=pytest.mark.tier("all")),
        pytest.param(STEPS, *REAL.values, marks=[*REAL.marks, pytest.mark.tier("all")]),
    ],
    ids=["the worst steps-real", "the worst steps-simulated", "every step-simulated", "every step-real"],
)
async def test_run_survives_api_server_kills_during_steps(
    tmp_path: Path, kubernetes: str, steps: Sequence[str]
) -> None:
    """A step may end between two polls, so up to three steps may be missed."""
    settings = SLOWLY if steps == STEPS else {}
    async with judged_product(
        LabOptions.model_validate({"kubernetes": kubernetes}), tmp_path, **settings
    ) as product:
        await product.destroy()
        handle = await product.start()
        met = await at_each(product, handle, steps, lambda: killed(product.lab))
        result = await product.result(handle)
        await nothing_left(product)
        replaced(result, await product.judgement())
    assert len(met) >= len(steps) - 3, set(steps) - met


@pytest.mark.tier("all")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
@pytest.mark.parametrize("step", ["join_existing_on_delete", "evict_failed_pod", "remove_member"])
async def test_run_survives_an_api_server_that_hangs_until_an_attempt_times_out(
    tmp_path: Path, kubernetes: str, step: str
) -> None:
    """Pending requests take effect when the API server resumes, long after their attempt has ended."""
    async with judged_product(LabOptions.model_validate({"kubernetes": kubernetes}), tmp_path) as product:
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, step)
        await product.lab.control_plane("pause")
        await until(lambda: _has_failed(handle), within=WITHIN)
        await product.lab.control_plane("resume")
        result = await product.result(handle)
        await nothing_left(product)
        replaced(result, await product.judgement())


@pytest.mark.tier("all")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
async def test_run_survives_a_slow_api_server(tmp_path: Path, kubernetes: str) -> None:
    """Every answer takes up to a second and a half, from the beginning to the end."""
    async with judged_product(LabOptions.model_validate({"kubernetes": kubernetes}), tmp_path) as product:
        await product.destroy()
        slowing = asyncio.create_task(_stutter(product.lab))
        try:
            result = await product.result(await product.start())
        finally:
            slowing.cancel()
            await product.lab.control_plane("resume")
        await nothing_left(product)
        replaced(result, await product.judgement())


async def _stutter(lab: LabClient) -> None:
    while True:
        await lab.control_plane("pause")
        await asyncio.sleep(1.5)
        await lab.control_plane("resume")
        await asyncio.sleep(0.3)


@pytest.mark.tier("all")
@pytest.mark.parametrize("kubernetes", [REAL])
@pytest.mark.parametrize("step", ["preflight", "evict_failed_pod", "remove_member"])
async def test_run_survives_an_overloaded_api_server(tmp_path: Path, kubernetes: str, step: str) -> None:
    """API Priority and Fairness answers 429 with Retry-After to everything but established watches."""
    async with (
        identity(kubernetes, tmp_path, whole_node=True) as who,
        product_with_account(who, tmp_path) as product,
        judged(product.lab, product.client),
    ):
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, step)
        async with too_busy_for(who.admin, "no-seat", USER):
            await until(lambda: _has_failed(handle), within=WITHIN)
            assert "429" in await failure(handle)
        result = await product.result(handle)
        await nothing_left(product)
        replaced(result, await product.judgement())


@pytest.mark.tier("all")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
@pytest.mark.parametrize(
    "command",
    ["hashkv", "member.*remove", "member.*add", "/bin/sh"],
    ids=["question of the preflight", "removal", "addition", "script in the utility Pod"],
)
async def test_run_survives_an_interrupted_exec(tmp_path: Path, kubernetes: str, command: str) -> None:
    """The command continues in the container, and the worker never receives its exit status."""
    lab = newer_etcd(kubernetes=kubernetes)
    async with product_behind_proxy(tmp_path, lab) as product, judged(product.lab, product.client):
        rule = Rule(on(path=rf"/exec\?.*command=[^&]*{command}"), drop_in_the_middle)
        product.set_proxy_rules(rule)
        await product.destroy()
        result = await product.result(await product.start())
        await nothing_left(product)
        replaced(result, await product.judgement())
    assert rule.met == 1


@pytest.mark.tier("all")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
@pytest.mark.parametrize(("node", "step"), [("node-2", "create_utility_pod"), ("node-1", "promote_member")])
async def test_run_survives_a_node_that_becomes_not_ready(
    tmp_path: Path, kubernetes: str, node: str, step: str
) -> None:
    """The agent of the failed replica's node dies before the removal, a survivor's after it; etcd keeps serving."""
    lab = newer_etcd(kubernetes=kubernetes)
    async with judged_product(lab, tmp_path) as product:
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, step)
        await product.lab.set_agent(node, running=False)
        await until(lambda: _is_silent(product, node), within=WITHIN)
        await product.lab.set_agent(node, running=True)
        result = await product.result(handle)
        await nothing_left(product)
        replaced(result, await product.judgement())


async def _is_silent(product: ProductHarness, name: str) -> bool:
    node = await product.cluster.get(NODE, name)
    assert node is not None
    return not node_is_ready(node)


@pytest.mark.tier("all")
@pytest.mark.parametrize("kubernetes", [REAL])
async def test_invalid_token_is_reported_and_a_worker_with_a_new_token_continues(
    tmp_path: Path, kubernetes: str
) -> None:
    """A token that becomes invalid during the run is reported in one clear sentence."""
    async with (
        identity(kubernetes, tmp_path, whole_node=True) as who,
        product_with_account(who, tmp_path) as product,
        judged(product.lab, product.client),
    ):
        await product.destroy()
        handle = await into_the_drain(product)
        await who.admin.delete("serviceaccounts", ACCOUNT, ACCOUNT)
        await until(lambda: _has_failed(handle), within=WITHIN)
        assert "does not accept this worker's identity: its token has expired" in await failure(handle)
        await product.worker.stop(grace=5.0)
        await who.grant(whole_node=True)
        await product.worker.start()
        await let_it_drain(product)
        result = await product.result(handle)
        await nothing_left(product)
        replaced(result, await product.judgement())

"""A real API server that dies, hangs, is too busy or forgets the worker, in the middle: the run goes on by itself.

Nothing is injected: the API server and its etcd are killed and frozen, its priority and fairness refuses, tokens become
void, node agents die. Only what no signal can time (an exec cut in its middle) is done on the wire. Each one ends with
the judge's word (judged.py).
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
    """Let the fault meet each of these steps, once, while it is carried out; those that it met."""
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
        pytest.param(WORST, *REAL.values, marks=[*REAL.marks, pytest.mark.needs("time")]),
        pytest.param(WORST, "simulated", marks=pytest.mark.needs("time")),
        pytest.param(STEPS, "simulated", marks=pytest.mark.needs("time")),
        pytest.param(STEPS, *REAL.values, marks=[*REAL.marks, pytest.mark.needs("time")]),
    ],
    ids=["the worst steps-real", "the worst steps-simulated", "every step-simulated", "every step-real"],
)
async def test_one_that_is_killed_in_the_middle_of_steps(
    tmp_path: Path, kubernetes: str, steps: Sequence[str]
) -> None:
    """A step may end between two looks at it: three of all of them may be missed."""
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


@pytest.mark.needs("time")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
@pytest.mark.parametrize("step", ["join_existing_on_delete", "evict_failed_pod", "remove_member"])
async def test_one_that_hangs_until_an_attempt_has_given_up(
    tmp_path: Path, kubernetes: str, step: str
) -> None:
    """What was under way acts when it goes on, long after its attempt."""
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


@pytest.mark.needs("time")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
async def test_one_that_answers_slowly(tmp_path: Path, kubernetes: str) -> None:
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


@pytest.mark.needs("time")
@pytest.mark.parametrize("kubernetes", [REAL])
@pytest.mark.parametrize("step", ["preflight", "evict_failed_pod", "remove_member"])
async def test_one_that_is_too_busy_for_the_worker(tmp_path: Path, kubernetes: str, step: str) -> None:
    """Priority and fairness has no seat for it: 429 with Retry-After, for everything but watches under way."""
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


@pytest.mark.needs("time")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
@pytest.mark.parametrize(
    "command",
    ["hashkv", "member.*remove", "member.*add", "/bin/sh"],
    ids=["question of the preflight", "removal", "addition", "script in the utility Pod"],
)
async def test_an_exec_that_is_cut_in_its_middle(tmp_path: Path, kubernetes: str, command: str) -> None:
    """Its command goes on in the container, and nobody hears how it ends."""
    lab = newer_etcd(kubernetes=kubernetes)
    async with product_behind_proxy(tmp_path, lab) as product, judged(product.lab, product.client):
        rule = Rule(on(path=rf"/exec\?.*command=[^&]*{command}"), drop_in_the_middle)
        product.set_proxy_rules(rule)
        await product.destroy()
        result = await product.result(await product.start())
        await nothing_left(product)
        replaced(result, await product.judgement())
    assert rule.met == 1


@pytest.mark.needs("time")
@pytest.mark.parametrize("kubernetes", [SIMULATED, REAL])
@pytest.mark.parametrize(("node", "step"), [("node-2", "create_utility_pod"), ("node-1", "promote_member")])
async def test_a_node_agent_that_is_dead_until_its_node_is_not_ready(
    tmp_path: Path, kubernetes: str, node: str, step: str
) -> None:
    """That of the failed replica's node before the removal, that of a survivor's after it; etcd itself serves on."""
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


@pytest.mark.needs("time")
@pytest.mark.parametrize("kubernetes", [REAL])
async def test_one_that_does_not_know_the_worker_any_more(tmp_path: Path, kubernetes: str) -> None:
    """A token that is void in the middle is one clear sentence; a worker with another one goes on."""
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

"""A replacement continues by itself if a real API server dies, hangs, is overloaded or rejects the worker's token.

The faults are real: the API server and its etcd are killed and frozen, API Priority and Fairness rejects requests,
tokens become invalid, node agents die. Only the interrupted exec, which no signal can time, is injected on the
connection. One replacement meets a fault at several steps, and the judge (judged.py) gives the verdict.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest

from lab.client import LabClient
from lab.options import LabOptions
from replace_etcd.kubernetes.cluster import NODE
from tests.support.backends.lab import newer_etcd
from tests.support.kubernetes.busy_api_server import too_busy_for
from tests.support.product import (
    WITHIN,
    ProductHarness,
    product_in_lab,
    replaced,
)
from tests.support.replacements.judged import judged
from tests.support.replacements.meddling import Handle, into_the_drain, let_it_drain, nothing_left
from tests.support.rights.worker_account import ACCOUNT, USER, identity, product_with_account
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("all"), pytest.mark.timeout(900), pytest.mark.needs("namespaces")]

STEPS = (
    *("preflight", "claim_replacement_record", "take_node", "back_up_pod_disruption_budget"),
    *("join_existing_on_delete", "cordon_node", "create_utility_pod"),
    *("protect_survivors", "evict_failed_pod"),
    *("drain_node", "wait_until_failed_pod_is_gone"),
    *("remove_member", "clean_data_directory", "delete_utility_pod", "add_member", "uncordon_node"),
    *("wait_for_voter", "promote_member", "restore_initial_cluster_state", "restart_replaced_pod"),
    *("restore_update_strategy", "restore_pod_disruption_budget", "verify_replacement"),
    "delete_replacement_record",
)
ALL_WITHIN = 800.0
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


async def ends_well(product: ProductHarness, handle: Handle) -> None:
    result = await product.result(handle)
    await nothing_left(product)
    replaced(result, await product.judgement())


@pytest.mark.parametrize(
    ("steps", "options"),
    [(WORST, {}), (STEPS, {"kubernetes": "simulated"})],
    ids=["the worst steps", "every step"],
)
async def test_run_survives_api_server_kills_during_steps(
    tmp_path: Path, options: dict[str, str], steps: Sequence[str]
) -> None:
    """A step may end between two polls, so up to three steps may be missed. A real API server is slow to start."""
    settings = SLOWLY if steps == STEPS else {}
    async with judged_product(LabOptions.model_validate(options), tmp_path, **settings) as product:
        await product.destroy()
        handle = await product.start()
        met = await at_each(product, handle, steps, lambda: killed(product.lab))
        await ends_well(product, handle)
    assert len(met) >= len(steps) - 3, set(steps) - met


async def test_run_survives_an_api_server_that_hangs_until_an_attempt_times_out(tmp_path: Path) -> None:
    """Pending requests take effect when the API server resumes, long after their attempt has ended."""
    steps = ("join_existing_on_delete", "evict_failed_pod", "remove_member")
    async with judged_product(LabOptions(), tmp_path, **SLOWLY) as product:

        async def hang() -> None:
            await product.lab.control_plane("pause")
            await until(lambda: _has_failed(handle), within=WITHIN)
            await product.lab.control_plane("resume")

        await product.destroy()
        handle = await product.start()
        assert await at_each(product, handle, steps, hang) == set(steps)
        await ends_well(product, handle)


@pytest.mark.needs("kubectl")
async def test_run_survives_an_overloaded_api_server(tmp_path: Path) -> None:
    """API Priority and Fairness answers 429 with Retry-After to everything but established watches."""
    steps = ("preflight", "evict_failed_pod", "remove_member")
    async with (
        identity("real", tmp_path, whole_node=True) as who,
        product_with_account(who, tmp_path) as product,
        judged(product.lab, product.client),
    ):

        async def is_rejected() -> bool:
            return "429" in await failure(handle)

        async def overload() -> None:
            async with too_busy_for(who.admin, "no-seat", USER):
                await until(is_rejected, within=240)

        await product.replace_worker(**SLOWLY)
        await product.destroy()
        handle = await product.start()
        assert await at_each(product, handle, steps, overload) == set(steps)
        await ends_well(product, handle)


@pytest.mark.needs("etcd-3.5")
async def test_run_survives_nodes_that_become_not_ready(tmp_path: Path) -> None:
    """The agent of the failed replica's node dies before the removal, a survivor's after it; etcd keeps serving."""
    async with judged_product(newer_etcd(), tmp_path) as product:
        await product.destroy()
        handle = await product.start()
        for node, step in (("node-2", "create_utility_pod"), ("node-1", "promote_member")):
            await product.reach(handle, step)
            await product.lab.set_agent(node, running=False)
            await until(partial(_is_silent, product, node), within=WITHIN)
            await product.lab.set_agent(node, running=True)
        await ends_well(product, handle)


async def _is_silent(product: ProductHarness, name: str) -> bool:
    node = await product.cluster.get(NODE, name)
    assert node is not None
    return not node.is_ready


@pytest.mark.needs("kubectl")
async def test_invalid_token_is_reported_and_a_worker_with_a_new_token_continues(tmp_path: Path) -> None:
    """A token that becomes invalid during the run is reported in one clear sentence."""
    async with (
        identity("real", tmp_path, whole_node=True) as who,
        product_with_account(who, tmp_path) as product,
        judged(product.lab, product.client),
    ):
        await product.destroy()
        handle = await into_the_drain(product)
        await who.admin.delete("serviceaccounts", ACCOUNT, ACCOUNT)
        await until(lambda: _has_failed(handle), within=WITHIN)
        assert "does not accept these credentials: its token has expired" in await failure(handle)
        await product.worker.stop(grace=5.0)
        await who.grant(whole_node=True)
        await product.worker.start()
        await let_it_drain(product)
        await ends_well(product, handle)

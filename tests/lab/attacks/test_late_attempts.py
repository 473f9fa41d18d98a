"""Stale attempts, which act after their step was done by another attempt, rolled back, or followed by later steps.

A command can outlive its connection, and a frozen worker can wake up; neither may then remove, wipe or edit anything.
"""

import json
from pathlib import Path

import pytest

from activities.replacement.data_directory import DataDirectoryActivities
from activities.replacement.etcd_members import EtcdMemberActivities
from replace_etcd.kubernetes.cluster import POD, STATEFUL_SET
from replace_etcd.models.errors import Invalid, LockLost, RecordGone
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import RemovalInput, UtilityPodInput
from tests.lab.attacks.labs import simulated
from tests.support.faults.proxy import Held, Rule, answers, on
from tests.support.kubernetes.readiness import is_ready
from tests.support.product import (
    FAILED,
    NAMESPACE,
    ProductHarness,
    as_before,
    nothing_lost,
    product_behind_proxy,
    replaced,
    until,
)
from tests.support.replacements.stale_attempts import UTILITY, Delayed, recreate_utility_pod

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces", "etcd-3.5"), pytest.mark.timeout(600)]

REMOVAL = "exec.*command=member&command=remove"
EDIT = r"statefulsets/kube-etcd(\?|$)"


async def test_stale_removal_and_stale_wipe_leave_the_new_member_intact(tmp_path: Path) -> None:
    """The command names an id that is no longer listed, and the attempt is stale wherever the run is by then.

    Every health check would pass after a stale wipe, until the member's next restart: so the member is restarted.
    """
    removal, wipe, flag_back = Delayed(), Delayed(), Held()
    async with product_behind_proxy(tmp_path, simulated()) as product:
        product.set_proxy_rules(
            Rule(on(path=REMOVAL), removal),
            Rule(on(path=f"{UTILITY}/exec.*command=wipe&"), wipe),
            Rule(on(method="PATCH", path=EDIT, nth=2), flag_back),
        )
        await product.destroy()
        handle = await product.start()
        await product.until_step_done(handle, "wait_for_voter")
        members = await product.members()
        assert len(members) == 3
        input = await product.input_of(handle, "remove_member", RemovalInput)
        remove = EtcdMemberActivities(await product.toolbox()).remove_member

        await removal.act()
        with pytest.raises(LockLost):
            await product.run_stale_attempt(remove, input)
        assert await product.members() == members, "the new member stays"

        flag_back.release()
        result = await product.result(handle)
        assert result.outcome is Outcome.REPLACED, result.reason
        with pytest.raises(RecordGone, match="somebody deleted the record"):
            await product.run_stale_attempt(remove, input)
        assert await product.members() == members

        input = await product.input_of(handle, "clean_data_directory", UtilityPodInput)
        before = await product.cluster_state()

        clean = DataDirectoryActivities(await product.toolbox()).clean_data_directory
        with pytest.raises(RecordGone):  # a first attempt never creates the record again
            await product.run_stale_attempt(clean, input)
        with pytest.raises(LockLost):  # a retry would, but finds that the run has ended
            await product.run_stale_attempt(clean, input, attempt=2)
        assert await product.cluster_state() == before, "no record, no cordon"

        beside = await recreate_utility_pod(product, input)
        await wipe.act()  # the command that was held, in a Pod of the same name
        assert await beside.wipe(uid=input.utility_uid) == 21
        for inode in (input.member_inode, "", await beside.inode()):
            assert await beside.wipe(inode=inode) in (22, 23)
        for inode in (input.member_inode, ""):
            assert await beside.wipe(inode=inode, flock=False) == 23
        assert await beside.files() == "member"
        await beside.delete()

        await _restart(product)
        report = await product.judgement()
    replaced(result, report)


async def test_a_first_patch_that_comes_after_its_compensation_is_refused(tmp_path: Path) -> None:
    """The object looks as it did when the patch was built; only its resourceVersion shows the rollback in between."""
    patch = Delayed()
    async with product_behind_proxy(tmp_path, simulated()) as product:
        await product.destroy(fault="hang")
        await until(lambda: _is_down(product))  # nothing else moves the StatefulSet's version from here on
        product.set_proxy_rules(
            Rule(on(method="PATCH", path=EDIT), patch), Rule(on(method="PATCH", path=EDIT), answers(403))
        )
        result = await product.result(await product.start())
        assert result.outcome is Outcome.ROLLED_BACK, result.reason
        before = await product.cluster_state()

        await patch.act()
        assert await product.cluster_state() == before
        assert patch.call is not None
        with pytest.raises(Invalid):
            await product.cluster.patch(STATEFUL_SET, "kube-etcd", NAMESPACE, json.loads(patch.call.body))
        assert before["record"] is None
        report = await product.judgement()
    nothing_lost(report)
    as_before(report)


async def _restart(product: ProductHarness) -> None:
    """Restart the new member, which shows whether its data is there."""
    pod = await product.cluster.get(POD, FAILED, NAMESPACE)
    assert pod is not None
    uid = pod["metadata"]["uid"]
    await product.cluster.delete(POD, FAILED, NAMESPACE, uid=uid)

    async def serves_again() -> bool:
        members = (await product.lab.status()).members
        found = await product.cluster.get(POD, FAILED, NAMESPACE)
        return (
            found is not None
            and found["metadata"]["uid"] != uid
            and is_ready(found)
            and len(members) == 3
            and all(member.healthy for member in members)
        )

    await until(serves_again)


async def _is_down(product: ProductHarness) -> bool:
    pod = await product.cluster.get(POD, FAILED, NAMESPACE)
    return not is_ready(pod)

"""Attacks by etcd itself: members that recover, fail twice, answer late, run full, at the worst moment."""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest
from aiohttp import web

from activities.replacement.data_directory import DataDirectoryActivities
from lab.client import LabClient
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import UtilityPodInput
from replace_etcd.models.variants import ON_DELETE
from tests.lab.attacks.labs import simulated
from tests.support.faults.proxy import Held, Passage, Rule, answers, on
from tests.support.kubernetes.readiness import is_ready
from tests.support.product import (
    FAILED,
    NAMESPACE,
    POLL,
    SURVIVORS,
    Handle,
    ProductHarness,
    as_before,
    nothing_lost,
    product_behind_proxy,
    replaced,
    until,
)
from tests.support.replacements.meddling import (
    ANOTHER,
    NODE_OF_FAILED,
    annotate,
    nothing_left,
    patch_node,
    pod_uids,
    record_of,
)
from tests.support.replacements.stale_attempts import UTILITY, arrived, recreate_utility_pod
from tests.support.temporal.janitor import restore

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces", "etcd-3.5"), pytest.mark.timeout(600)]

LEADER, FOLLOWER = SURVIVORS
REMOVAL = "exec.*command=member&command=remove"
PROMOTION = "exec.*command=member&command=promote"
ANY_EXEC_IN_FAILED = f"pods/{FAILED}/exec"


async def test_new_member_that_has_voted_is_never_wiped(tmp_path: Path) -> None:
    """Without its data the member could vote differently under the same id, and acknowledged writes could be lost."""
    async with product_behind_proxy(tmp_path, simulated()) as product:
        await product.destroy()
        handle = await product.start(limits={"rejoin": "PT15S"})
        await product.until_step_done(handle, "remove_member")
        product.set_proxy_rules(
            Rule(on(path=ANY_EXEC_IN_FAILED), answers(500), times=None)
        )  # it is not seen to serve
        await product.until_step_done(handle, "promote_member")
        members, inode = await product.members(), await _inode(product)
        await product.lab.destroy(FAILED, "corrupt-db")
        await held(product, handle)

        await handle.execute_update("resolve", {"choice": "retry", "by": "test"})
        await product.reach(handle, "restart_replaced_pod")
        assert "remove_member" not in await _steps_since_held(product, handle)
        await product.worker.kill()  # or the janitor would restore the terminated run's changes at once
        await handle.terminate()

        input = await product.input_of(handle, "clean_data_directory", UtilityPodInput)
        beside = await recreate_utility_pod(product, input)
        newest = input.fence.model_copy(update={"generation": 1000})
        again = input.model_copy(update={"fence": newest, "utility_uid": beside.uid, "member_inode": inode})
        with pytest.raises(PreconditionFailed, match="is still listed with this name"):
            await product.run_stale_attempt(
                DataDirectoryActivities(await product.toolbox()).clean_data_directory, again
            )
        assert await beside.inode() == inode
        assert await product.members() == members
        nothing_lost(await product.judgement())


async def test_run_waits_for_a_survivor_that_stalls_during_the_removal_and_after_it(tmp_path: Path) -> None:
    """The removal times out, and is applied when the survivor resumes. The second stall costs the quorum."""
    wipe = Held()
    async with product_behind_proxy(tmp_path, simulated()) as product:
        stall = Stall(product.lab)
        product.set_proxy_rules(
            Rule(on(path=REMOVAL), stall, times=None), Rule(on(path=f"{UTILITY}/exec.*command=wipe&"), wipe)
        )
        await product.move_leader(LEADER)
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, "remove_member")
        await product.until_retry(handle)
        assert stall.commands == 1, "the removal timed out"
        await product.lab.signal_member(FOLLOWER, "cont")

        await arrived(wipe)
        await product.lab.signal_member(FOLLOWER, "stop")
        wipe.release()
        await product.reach(handle, "add_member")
        await product.until_retry(handle)
        assert (await product.progress(handle)).outcome is None
        await product.lab.signal_member(FOLLOWER, "cont")
        result = await product.result(handle)
        assert stall.commands == 1, "the removal was applied all the same: there was nothing to send again"
        report = await product.judgement()
    replaced(result, report)


class Stall:
    """Stops a survivor right before the first removal is sent, which may be lost, as all that follow it."""

    def __init__(self, lab: LabClient, *, passes: bool = True) -> None:
        self._lab = lab
        self._passes = passes
        self.commands = 0

    async def __call__(self, passage: Passage) -> web.StreamResponse:
        self.commands += 1
        if self.commands == 1:
            await self._lab.signal_member(FOLLOWER, "stop")
        if self._passes:
            return await passage.through()
        await passage.accept()
        return passage.drop()


@pytest.mark.parametrize("node", ["schedulable", "cordoned by another"])
async def test_member_that_recovers_after_a_lost_removal_is_rolled_back_on_request(
    tmp_path: Path, node: str
) -> None:
    """While the removal's outcome is unknown, the cordon and the template edit stay until a person asks for a rollback.

    By then the member serves with `existing`: its pod is restarted only if it can be rescheduled to its node.
    """
    async with product_behind_proxy(tmp_path, simulated()) as product:
        stall = Stall(product.lab, passes=False)
        product.set_proxy_rules(Rule(on(path=REMOVAL), stall, times=None))
        await product.move_leader(LEADER)
        await product.destroy(fault="hang")
        handle = await product.start()
        await product.reach(handle, "remove_member")
        await product.until_retry(handle)
        await handle.terminate("a test")
        rested = await restore(product.client)
        assert "nobody can tell whether the member is removed: the node stays cordoned" in rested.reason
        assert (await record_of(product)).outcome is Outcome.INTERRUPTED
        assert (await restore(product.client)).outcome is None, "the sweeps leave it as it is"

        await product.lab.signal_member(FOLLOWER, "cont")
        await patch_node(
            product, lambda _: [{"op": "replace", "path": "/spec/unschedulable", "value": False}]
        )  # by hand
        await until(lambda: _all_serve(product))
        refused = await product.result(await product.start(dry_run=True))
        assert "replace-etcd take-over user-cluster-1" in refused.reason
        served = (await pod_uids(product))[FAILED]
        if node == "cordoned by another":
            await annotate(product, ANOTHER, "cordoned")
            await patch_node(
                product, lambda _: [{"op": "replace", "path": "/spec/unschedulable", "value": True}]
            )
        back = await restore(product.client, take_over="it has recovered")
        assert (back.workflow_id, back.run_id) == (handle.id, handle.first_execution_run_id)
        assert "before that: replace-etcd.user-cluster-1 was ended from outside" in back.reason
        restarted = (await pod_uids(product))[FAILED] != served
        if node == "schedulable":
            assert restarted
            assert back.reason.endswith("everything is restored")
            await nothing_left(product)
        report = await product.judgement()
    assert stall.commands > 0
    nothing_lost(report)
    assert all(member.healthy for member in report.members)
    if node == "schedulable":
        as_before(report)
    else:
        assert not restarted, "it would not have come back"
        assert report.pdb_restored
        assert report.after.update_strategy == ON_DELETE
        left = "; ".join(back.left)
        assert left.startswith("kube-etcd-1 runs with --initial-cluster-state=existing and is not restarted")
        assert left.endswith("updateStrategy stays OnDelete, because a rollout would restart kube-etcd-1")
        assert back.reason.endswith(f"the changes of this run are rolled back, but: {left}")


async def _all_serve(product: ProductHarness) -> bool:
    members = (await product.lab.status()).members
    return len(members) == len(SURVIVORS) + 1 and all(member.healthy for member in members)


async def test_a_pod_that_comes_to_the_volume_with_the_removal_is_evicted_once_more(tmp_path: Path) -> None:
    """Somebody uncordons the node after the last check: the removed member's pod starts beside the utility Pod."""
    async with product_behind_proxy(tmp_path, simulated()) as product:
        uncordon = Uncordon(product)
        product.set_proxy_rules(Rule(on(path=REMOVAL), uncordon))
        await product.destroy()
        handle = await product.start(drain="replica")
        result = await product.result(handle)
        assert uncordon.met == NODE_OF_FAILED
        made = [
            step.name for step in result.steps if step.name in ("create_utility_pod", "clean_data_directory")
        ]
        assert made == [
            "create_utility_pod",
            "clean_data_directory",
            "create_utility_pod",
            "clean_data_directory",
        ]
        assert "note_hold" not in [step.name for step in result.steps], "nobody had to be asked"
        report = await product.judgement()
    replaced(result, report)


class Uncordon:
    """Uncordons the node right before a removal is sent, and lets the pod start there."""

    def __init__(self, product: ProductHarness) -> None:
        self._product = product
        self.met = ""

    async def __call__(self, passage: Passage) -> web.StreamResponse:
        await patch_node(
            self._product, lambda _: [{"op": "add", "path": "/spec/unschedulable", "value": False}]
        )
        await until(self._is_there)
        return await passage.through()

    async def _is_there(self) -> bool:
        pod = await self._product.cluster.get(POD, FAILED, NAMESPACE)
        self.met = pod["spec"].get("nodeName", "") if pod else ""
        return bool(self.met)


async def test_member_that_recovers_before_the_approval_is_not_evicted(tmp_path: Path) -> None:
    async with product_behind_proxy(tmp_path, simulated()) as product:
        await product.destroy(fault="hang")
        before = await product.cluster_state()
        handle = await product.start(require_approval=True)
        await _asks(product, handle)
        await product.lab.signal_member(FAILED, "cont")
        await handle.execute_update("approve", {"approver": "test"})
        result = await product.result(handle)
        assert result.outcome is Outcome.REFUSED, result.reason
        assert await product.cluster_state() == before


async def test_member_that_recovers_during_the_last_probe_is_not_evicted(tmp_path: Path) -> None:
    async with product_behind_proxy(
        tmp_path, simulated(), REPLACE_ETCD_FAILURE_PROBE_SECONDS="20"
    ) as product:
        await product.destroy(fault="hang")
        before = await product.cluster_state()
        handle = await product.start()
        await product.reach(handle, "evict_failed_pod")
        await product.lab.signal_member(FAILED, "cont")
        result = await product.result(handle)
        assert result.outcome is Outcome.ROLLED_BACK, result.reason
        assert "answers again" in result.reason
        after = await product.cluster_state()
        assert after["pods"] == before["pods"], "nothing was evicted"
        assert (after["nodes"], after["record"]) == (before["nodes"], None)
        report = await product.judgement()
    nothing_lost(report)
    as_before(report)
    assert all(member.healthy for member in report.members)


async def test_no_survivor_can_be_drained_while_the_new_member_is_a_learner(tmp_path: Path) -> None:
    """A learner that is Ready counts as a healthy pod, and the budget as it was would admit the eviction."""
    promotion = Held()
    async with product_behind_proxy(tmp_path) as product:
        product.set_proxy_rules(Rule(on(path=PROMOTION), promotion, times=None))
        await product.destroy()
        handle = await product.start()
        await product.until_step_done(handle, "protect_survivors")
        drain = asyncio.create_task(_drain_survivors(product))
        await until(lambda: _learner_is_ready(product))
        for survivor in SURVIVORS:
            assert await _evict(product, survivor) == 429
        promotion.release()
        await product.until_step_done(handle, "wait_for_voter")
        drain.cancel()
        with suppress(asyncio.CancelledError):
            await drain
        result = await product.result(handle)
        report = await product.judgement()
    replaced(result, report)


async def _drain_survivors(product: ProductHarness) -> None:
    """Drain both survivors' nodes, retrying as kubectl does."""
    while True:
        for survivor in SURVIVORS:
            assert await _evict(product, survivor) == 429
        await asyncio.sleep(POLL)


async def _evict(product: ProductHarness, pod: str) -> int:
    found = await product.cluster.get(POD, pod, NAMESPACE)
    assert found is not None
    return (await product.cluster.evict(NAMESPACE, pod, uid=found["metadata"]["uid"])).status


async def _learner_is_ready(product: ProductHarness) -> bool:
    pod = await product.cluster.get(POD, FAILED, NAMESPACE)
    learners = [
        member for member in (await product.lab.status()).members if member.learner and member.started
    ]
    return is_ready(pod) and len(learners) == 1


async def test_a_second_member_that_dies_before_the_removal_stops_it(tmp_path: Path) -> None:
    """With the quorum lost nothing is evicted or removed, and everything goes back without asking etcd.

    The outcome is not `cancelled`, because members that served before the run no longer do.
    The member has to fail for longer than Kubernetes can have recorded by then, or it is not watched.
    """
    async with product_behind_proxy(
        tmp_path, simulated(), REPLACE_ETCD_FAILURE_PROBE_SECONDS="100"
    ) as product:
        await product.destroy()
        before = await product.cluster_state()
        handle = await product.start()
        await product.reach(handle, "evict_failed_pod")
        await product.lab.signal_member(FOLLOWER, "stop")
        await product.until_retry(handle)
        pod = await product.cluster.get(POD, FAILED, NAMESPACE)
        assert pod is not None
        assert (FAILED, pod["metadata"]["uid"]) in before["pods"], "nothing was evicted"
        await handle.execute_update("abort", {"by": "test", "reason": "the quorum is lost"})
        result = await product.result(handle)
        assert (result.outcome, result.left) == (Outcome.LEFT_INCOMPLETE, []), result.reason
        assert result.etcd.missing == list(SURVIVORS)
        after = await product.cluster_state()
        assert (after["pods"], after["nodes"], after["record"]) == (before["pods"], before["nodes"], None)
        await product.lab.signal_member(FOLLOWER, "cont")
        report = await product.judgement()
    nothing_lost(report)
    as_before(report)
    assert len(report.members) == 3


async def test_five_member_cluster_is_repaired_with_one_failure_and_refused_with_two(tmp_path: Path) -> None:
    """Five members tolerate two failures; a replacement needs one, so a second means recovery from data loss."""
    async with product_behind_proxy(tmp_path, simulated(members=5)) as product:
        await product.destroy()
        await product.lab.signal_member("kube-etcd-3", "stop")
        before = await product.cluster_state()
        result = await product.result(await product.start())
        assert result.outcome is Outcome.REFUSED, result.reason
        assert "exactly one failed member" in result.reason
        assert await product.cluster_state() == before

        await product.lab.signal_member("kube-etcd-3", "cont")
        result = await product.result(await product.start())
        report = await product.judgement()
    replaced(result, report, members=5)
    assert report.after.pdb_spec == {**(report.before.pdb_spec or {}), "minAvailable": 3}


async def test_member_is_not_removed_if_there_is_no_space_for_the_snapshot(tmp_path: Path) -> None:
    """Space may be missing in the worker's snapshot directory, or on the node of the utility Pod."""
    lab = simulated(ephemeral_storage="4MiB")
    async with product_behind_proxy(
        tmp_path, lab, REPLACE_ETCD_SNAPSHOT_DIR="/proc"
    ) as product:  # it has no room at all
        await product.destroy()
        before, members = await product.cluster_state(), await product.members()
        result = await product.result(await product.start(require_snapshot=True))
        assert result.outcome is not Outcome.REPLACED
        assert "/proc" in result.reason
        assert (await product.cluster_state())["pods"] == before["pods"]

        await product.replace_worker(REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path))
        result = await product.result(await product.start(require_snapshot=True))
        assert result.outcome is Outcome.ROLLED_BACK, result.reason
        assert "ephemeral storage" in result.reason
        assert await product.members() == members
        assert (await product.cluster_state())["record"] is None
        report = await product.judgement()
    nothing_lost(report)
    as_before(report)


async def test_a_snapshot_takes_no_room_on_a_survivor(tmp_path: Path) -> None:
    """A full volume would stop that survivor and, with one member already failed, cost the quorum."""
    lab = simulated(disk_size="220MiB", database_size="24MB")
    async with product_behind_proxy(tmp_path, lab, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        left = {survivor: await _fill_up(product, survivor) for survivor in SURVIVORS}
        await product.destroy()
        result = await product.result(await product.start(require_snapshot=True))
        assert result.snapshot is not None
        assert all(result.snapshot.size > bytes_left for bytes_left in left.values())
        report = await product.judgement()
    replaced(result, report)


async def _fill_up(product: ProductHarness, pod: str) -> int:
    """Leave a member's volume 8 MiB; returns the bytes that are free then."""
    fill = """
    free=$(df -Pk /var/lib/etcd | awk 'END { print $4 }')
    head -c "$(( (free - 8192) * 1024 ))" /dev/zero >/var/lib/etcd/filler
    df -Pk /var/lib/etcd | awk 'END { print $4 * 1024 }'
    """
    answer = await product.cluster.execute(NAMESPACE, pod, "kube-etcd", ["/bin/sh", "-c", fill], seconds=60)
    assert answer.exit_code == 0, answer.stderr
    return int(answer.stdout)


async def held(product: ProductHarness, handle: Handle) -> None:
    """Wait until the replacement asks what to do."""

    async def asks() -> bool:
        return (await product.progress(handle)).waiting_for == "resolve"

    await until(asks)
    assert (await product.progress(handle)).phase is Phase.HELD


async def _asks(product: ProductHarness, handle: Handle) -> None:
    async def waits() -> bool:
        return (await product.progress(handle)).waiting_for == "approval"

    await until(waits)


async def _steps_since_held(product: ProductHarness, handle: Handle) -> list[str]:
    steps = [step.name for step in (await product.progress(handle)).steps]
    return steps[steps.index("note_hold") :]


async def _inode(product: ProductHarness) -> str:
    """The inode of the new member's `member/`."""
    command = ["/bin/sh", "-c", "stat -c %i /var/lib/etcd/member"]
    return (await product.cluster.execute(NAMESPACE, FAILED, "kube-etcd", command, seconds=30)).stdout.strip()

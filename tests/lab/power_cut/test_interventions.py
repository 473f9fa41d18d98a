"""Scripted recoveries and replacements after people have worked on the volumes, and plain replacements as controls."""

import pytest

from tests.lab.power_cut import people
from tests.lab.power_cut.cluster import encoded

pytestmark = [pytest.mark.tier("ci"), pytest.mark.timeout(600), pytest.mark.needs("etcd-3.5", "etcd-3.6")]
CONTROL = pytest.mark.tier("all")
QUESTIONS = ("asked: two histories", "asked: cannot be compared")


async def in_use(case):
    cluster = await case.start(snapshot_count=10_000)
    await cluster.fill("/config", 20)
    await cluster.heartbeats(50)
    return cluster


async def with_orders_after_a_backup(case):
    """The newest writes are heartbeats, so only a search among the earlier writes finds the orders."""
    cluster = await in_use(case)
    await cluster.keep("early")
    await cluster.fill("/orders", 50)
    await cluster.put_all((f"/config/{n}", "changed") for n in range(10, 20))
    await cluster.heartbeats(300)
    await cluster.flush()
    return cluster


async def pass_revision_and_compact(cluster):
    await cluster.heartbeats(600)
    await cluster.compact()
    await cluster.flush()


async def delete_prefix(cluster, prefix):
    await cluster.ask("kv/deleterange", {"key": encoded(f"{prefix}/"), "range_end": encoded(f"{prefix}0")})


@pytest.mark.parametrize(
    "action",
    [people.put_back, pytest.param(people.restore, marks=CONTROL), pytest.param(people.empty, marks=CONTROL)],
)
async def test_person_is_asked_if_the_survivors_ran_on_older_data(case, action):
    cluster = await with_orders_after_a_backup(case)
    _, *survivors = await case.cut(0)
    await action(cluster, survivors, "early")
    async with people.running_on(cluster, survivors):
        await pass_revision_and_compact(cluster)
    await case.replacement_ends("asked")


@CONTROL
@pytest.mark.parametrize("is_purged", [False, True])
async def test_recovery_asks_about_a_volume_that_ran_on_from_a_backup(case, is_purged):
    cluster = await with_orders_after_a_backup(case)
    _, *others = await case.cut(0)
    await people.put_back(cluster, others, "early")
    async with people.running_on(cluster, others):
        await pass_revision_and_compact(cluster)
        if is_purged:
            await cluster.purge()
    others[1].wipe()
    await case.ends(*QUESTIONS)


async def test_majority_from_an_older_backup_is_not_called_sound(case):
    cluster = await with_orders_after_a_backup(case)
    volumes = await case.cut(0)
    await people.put_back(cluster, volumes[:2], "early")
    await case.ends("recovered whole")


@CONTROL
async def test_member_that_missed_a_restore_does_not_win_by_its_revision(case):
    cluster = await in_use(case)
    await cluster.keep("early")
    await cluster.heartbeats(300)
    await cluster.purge()
    await cluster.compact()
    *restored, _ = await case.cut(0)
    await people.restore(cluster, restored, "early")
    async with people.running_on(cluster, restored):
        await cluster.fill("/orders", 50)
    restored[1].wipe()
    await case.ends(*QUESTIONS)


@CONTROL
async def test_one_log_over_different_snapshots_is_not_one_history(case):
    cluster = await with_orders_after_a_backup(case)
    await cluster.keep("late")
    volumes = await case.cut(0)
    await people.restore(cluster, volumes[:1], "late")
    await people.restore(cluster, volumes[1:], "early")
    async with people.running_on(cluster, volumes):
        await cluster.heartbeats(20)
    volumes[2].wipe()
    await case.ends(*QUESTIONS, "asked: damaged or older data")


@CONTROL
async def test_forced_new_cluster_without_a_write_does_not_displace_newer_data(case):
    cluster = await in_use(case)
    await cluster.flush()
    await cluster.kill(2)
    await cluster.fill("/routes", 200)
    volumes = await case.cut(wiped=[1])
    await cluster.begin_other_history(forced_from="final", member=2)
    volumes[2].history = await cluster.cut(0)
    await people.put_back(cluster, volumes[2:], "other")
    await case.ends("recovered whole")


async def fail(cluster):
    await cluster.flush()
    await cluster.kill(0)


async def idle_after_a_compacted_deletion(cluster):
    await delete_prefix(cluster, "/heartbeat")
    await cluster.compact()
    await fail(cluster)


async def only_users_and_leases_since(cluster):
    await cluster.enable_authentication()
    await fail(cluster)
    await cluster.add_users_and_leases()


async def keys_created_again_and_compacted(cluster):
    await fail(cluster)
    for _ in range(2):
        await delete_prefix(cluster, "/heartbeat")
        await cluster.heartbeats(200)
        await cluster.fill("/config", 20)
        await cluster.compact()
        await cluster.restart()


async def idle_after_a_restore(cluster):
    await cluster.restore("--bump-revision=1000000000", "--mark-compacted")
    await fail(cluster)


async def no_key_of_that_time_is_left(cluster):
    await fail(cluster)
    await delete_prefix(cluster, "")
    await cluster.fill("/config", 20)
    await cluster.compact()


@pytest.mark.parametrize(
    ("past", "decision"),
    [
        (only_users_and_leases_since, "wiped"),
        (no_key_of_that_time_is_left, "kept"),
        pytest.param(idle_after_a_compacted_deletion, "wiped", marks=CONTROL),
        pytest.param(keys_created_again_and_compacted, "wiped", marks=CONTROL),
        pytest.param(idle_after_a_restore, "wiped", marks=CONTROL),
    ],
)
async def test_nobody_is_asked_about_a_member_that_is_only_behind(case, past, decision):
    await past(await in_use(case))
    await case.cut(0)
    await case.replacement_ends(decision)

"""A repair on real etcd, under a writer: being wrong is harmless, and so are a healer and an obstacle."""

from contextlib import suppress

import httpx
import pytest
from playwright.async_api import expect

from lab.client import LabError
from lab.etcd_gateway import encode
from lab.fixture.names import METRICS_PORT, NAMESPACE, REPLICAS, STATEFUL_SET, node_of
from lab.options import LabOptions
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.kubernetes.cluster import FIELD_MANAGER
from replace_etcd.temporal.replacements import has_worker
from tests.lab.ui.incident import incident_tools
from tests.support.backends.lab import connected_to
from tests.support.clients.browser import PHONE, chromium, follow, press, window
from tests.support.gitops.argo_cd import running_argo_cd
from tests.support.gitops.team import Team, keeping_quorum
from tests.support.lab.kubectl import Kubectl
from tests.support.product import product_behind_proxy, product_in_lab, running_product, until
from tests.support.recoveries.members_left import ask
from tests.support.recoveries.recovery import approve, next_question, read, recover, start_recovery
from tests.support.recoveries.repairs import FIRST, LAST, QUOTA, ROLLING, SECOND, WRONG, Troubles, strategy_of
from tests.support.remedies.commands import carries_out, check_of
from tests.support.remedies.diagnosing import advises, diagnosed_when, has_problem, is_healthy
from tests.support.replacements.obstacles import cordoned, frozen, keeps_running, start_of, tainted
from tests.support.rights.rbac import FILE
from tests.support.rights.worker_account import identity

pytestmark = [pytest.mark.needs("namespaces", "kubernetes"), pytest.mark.timeout(900)]
OPTIONS = LabOptions(kubernetes="real", pod_management="Parallel")


async def full_of_live_data(product):
    troubles = Troubles(product)
    await troubles.lower_quota()
    await troubles.fill("/registry/events/$i", 100_000)
    await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_problem("database_full"))
    return troubles


@pytest.mark.tier("ci")
@pytest.mark.needs("argo-cd", "git")
@carries_out(
    "diagnosis.changes.owners.remedy_to_pause_healers", "diagnosis.changes.owners.remedies_to_resume"
)
async def test_quota_is_raised_only_while_argo_cd_and_its_parent_are_paused(tmp_path):
    async with (
        product_behind_proxy(tmp_path, OPTIONS, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product,
        running_argo_cd(product.lab.kubeconfig, tmp_path) as argo,
    ):
        troubles, team = await full_of_live_data(product), Team(product, argo)
        await argo.adopt(await product.stateful_set(), has_parent=True)
        generation, content = (
            (await product.stateful_set())["metadata"]["generation"],
            await read(product, FIRST),
        )
        *others, _ = (await troubles.container())["args"]
        higher = f"--quota-backend-bytes={2 * QUOTA}"
        starts = {pod: await start_of(product, pod) for pod in (SECOND, LAST)}
        handle = await start_recovery(product)
        assert {"pause", "upgrade"} <= {
            check.name for check in (await next_question(product, handle)).verdicts
        }
        async with keeping_quorum(product):
            await handle.signal("approve", {"approver": "ann", "confirm": STATEFUL_SET})  # as tctl does
            await team.paste(await team.held(handle, "argocd/root syncs automatically"))
            assert (await product.stateful_set())["metadata"]["generation"] == generation

            async def is_stopping_the_first():
                progress = await product.progress(handle)
                assert (progress.outcome, progress.waiting_for) == (None, None), progress.reason
                return FIRST not in await troubles.running()

            # Somebody syncs in spite of the plan, while a finalizer keeps the first member down.
            await product.kube.patch("pods", FIRST, {"metadata": {"finalizers": ["lab/slow"]}}, NAMESPACE)
            await team.retry(handle)
            await until(is_stopping_the_first)
            await argo.sync()
            await product.kube.patch("pods", FIRST, {"metadata": {"finalizers": None}}, NAMESPACE)
            await team.held(handle, "has reverted")
            assert {pod: await start_of(product, pod) for pod in starts} == starts

            await team.retry(handle)
            result = await team.result(handle)
            await team.commit_and_resume(result, f"to {2 * QUOTA}", args=[*others, higher])
        assert (result.left, result.etcd.healthy) == ([], 3), result.reason
        assert result.snapshot.size > QUOTA / 2
        found = await product.stateful_set()
        assert higher in (await troubles.container())["args"]
        assert (strategy_of(found), await troubles.notes()) == (ROLLING, {})
        assert FIELD_MANAGER not in [field["manager"] for field in found["metadata"]["managedFields"]]
        assert (await read(product, LAST), await troubles.has_alarm()) == (content, False)


@pytest.mark.tier("all")
async def test_a_change_with_which_a_member_does_not_start_is_taken_back(tmp_path):
    """The script accepts no other quota, which no plan can know."""
    async with product_in_lab(OPTIONS, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        troubles = Troubles(product)
        check = f'case "$*" in *={QUOTA}*) exec "$@" ;; esac; echo "the quota is fixed" >&2; exit 1'
        await troubles.lower_quota(
            command=["sh", "-c", check, "sh", *(await troubles.container())["command"]]
        )
        await troubles.fill("/registry/events/$i", 100_000)
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_problem("database_full"))
        before = (await product.stateful_set())["spec"]
        starts = {pod: await start_of(product, pod) for pod in (SECOND, LAST)}

        result = await recover(product, STATEFUL_SET)
        assert (result.outcome, f"{FIRST} has not come back" in result.reason) == ("rolled_back", True), (
            result.reason
        )
        assert "the quota is fixed" in result.reason
        assert ((await product.stateful_set())["spec"], await troubles.notes()) == (before, {})
        assert {pod: await start_of(product, pod) for pod in starts} == starts
        assert all([await read(product, pod) for pod in REPLICAS])


async def fill_with_alarm_of_first(product, key):
    """Any member may raise the alarm. If only a failed member has raised it, the cure is a replacement."""
    await Troubles(product).fill(key, 100_000)
    member = (await ask(product, FIRST, "maintenance/status"))["header"]["member_id"]
    await ask(product, FIRST, "maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID=member)


@pytest.mark.tier("all")
@pytest.mark.parametrize("key", ["one-key", "/registry/events/$i"], ids=["history", "live data"])
async def test_alarm_of_a_member_that_returns_is_announced_and_cured_by_a_second_repair(tmp_path, key):
    async with product_in_lab(OPTIONS, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        troubles = Troubles(product)
        await troubles.lower_quota()
        await fill_with_alarm_of_first(product, key)

        async def is_large_write_accepted():
            with suppress(LabError):
                body = {"key": encode("large"), "value": encode("x" * 200_000)}
                return "header" in await product.lab.call_etcd(FIRST, "kv/put", body)

        async def raises_alarm():
            await is_large_write_accepted()
            return await troubles.has_alarm()

        async with frozen(product, LAST):
            await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_problem("database_full"))
            result = await recover(product, STATEFUL_SET)
            assert result.outcome == "recovered", result.reason
            assert f"planned without {LAST}" in result.reason
            await until(is_large_write_accepted)
        await until(lambda: read(product, LAST))
        await until(raises_alarm)
        assert (await ask(product, FIRST, "maintenance/alarm", action="GET"))["alarms"] == [
            {
                "memberID": (await ask(product, LAST, "maintenance/status"))["header"]["member_id"],
                "alarm": "NOSPACE",
            }
        ]

        result = await recover(product, STATEFUL_SET)
        assert (result.outcome, "planned without" in result.reason) == ("recovered", False), result.reason
        await until(is_large_write_accepted)
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, is_healthy)


@pytest.mark.tier("all")
async def test_probe_stays_suspended_until_a_member_that_returns_in_mid_run_has_the_quota(tmp_path):
    probe = {
        "httpGet": {"path": "/health", "port": METRICS_PORT},
        "periodSeconds": 30,
        "failureThreshold": 30,
    }
    async with product_in_lab(OPTIONS, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        troubles = Troubles(product)
        await troubles.lower_quota(livenessProbe=probe)
        await fill_with_alarm_of_first(product, "/registry/events/$i")
        async with frozen(product, LAST):
            await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_problem("database_full"))
            handle = await start_recovery(product)
            await next_question(product, handle)
            await approve(handle, STATEFUL_SET)
            await product.until_step_done(handle, "compact_history")
        result = await product.result(handle)
        assert "livenessProbe" not in await troubles.container(), result.reason
        assert f"{LAST} can raise the alarm again" in str([step.note for step in result.steps])

        result = await recover(product, STATEFUL_SET)
        assert result.outcome == "recovered", result.reason
        assert ("livenessProbe" in await troubles.container(), await troubles.notes()) == (True, {})
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, is_healthy)


@pytest.mark.tier("all")
async def test_no_member_is_restarted_that_is_needed_or_could_not_start(tmp_path):
    async with product_behind_proxy(tmp_path, OPTIONS) as product:
        troubles = Troubles(product)
        await product.lab.start_traffic()
        await troubles.halt_rollout(SECOND)
        for obstacle, words in (
            (cordoned(product, node_of(SECOND)), "is cordoned"),
            (tainted(product, node_of(SECOND)), "maintenance"),
            (frozen(product, LAST), "has changed since the plan was approved"),
        ):
            await diagnosed_when(product.lab.kubeconfig, NAMESPACE, is_healthy)
            handle = await start_recovery(product)
            await next_question(product, handle)
            async with obstacle, keeps_running(product, SECOND, writes_to=FIRST):
                await approve(handle, STATEFUL_SET)
                result = await product.result(handle)
            assert (result.outcome, words in result.reason) == ("refused", True), result.reason
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, is_healthy)
        assert (await recover(product, STATEFUL_SET)).outcome == "recovered"
        assert (strategy_of(await product.stateful_set()), await troubles.notes()) == (ROLLING, {})
        assert (await product.judgement()).judgement.lost_writes == 0


@pytest.mark.tier("all")
@pytest.mark.needs("chromium")
@pytest.mark.needs("alertmanager")
async def test_repair_needs_the_permissions_of_a_recovery_and_works_from_the_api_and_its_page(tmp_path):
    async with (
        identity("real", tmp_path, whole_node=False, pod_management="Parallel") as who,
        running_product(connected_to(who.lab), tmp_path) as product,
    ):
        product.environment |= {"KUBECONFIG": str(who.kubeconfig), "REPLACE_ETCD_NAMESPACES": NAMESPACE}
        troubles = Troubles(product)
        await troubles.roll_out_wrong_option()
        await diagnosed_when(who.lab.kubeconfig, NAMESPACE, advises("roll back"))
        async with incident_tools(product) as incident, chromium() as browser:
            await until(lambda: has_worker(product.client, "replace-etcd"))
            refused = await recover(product, STATEFUL_SET)
            (local,) = check_of(refused.plan, "permissions").commands
            assert (refused.outcome, "recover --local" in local) == ("refused", True)
            assert WRONG in (await troubles.container())["args"]

            kubectl = Kubectl(who.lab.kubeconfig, NAMESPACE, tmp_path)
            for folder in ("cluster", "namespace"):
                await kubectl("apply", "--filename", str(FILE.parent / "recovery" / folder / "rbac.yaml"))
            await until(lambda: who.allowed(Right("patch", "", "pods", "", NAMESPACE)))
            await incident.notice("refused")
            incident.notices.clear()
            ann = {"Authorization": f"Bearer {incident.secrets['ann']}"}
            async with httpx.AsyncClient(
                base_url=incident.api, headers=ann, trust_env=False, timeout=60
            ) as http:
                (await http.post("/v1/recoveries", json={"user_cluster": NAMESPACE})).raise_for_status()
            bob = await window(browser, PHONE)
            await follow(
                bob, (await incident.notice("waiting_for_approval"))["link"], incident.secrets["bob"]
            )
            await expect(bob.get_by_text(f"remove `{WRONG}` from the arguments")).to_be_visible()
            await bob.locator("input[name=confirm]").fill(STATEFUL_SET)
            await press(bob, "Approve")
            await incident.notice("recovered")
        assert WRONG not in (await troubles.container())["args"]
        await diagnosed_when(who.lab.kubeconfig, NAMESPACE, is_healthy)


@pytest.mark.tier("all")
async def test_template_that_no_pod_has_is_rolled_back_so_that_a_member_can_be_replaced(tmp_path):
    async with product_in_lab(OPTIONS, tmp_path) as product:
        troubles, before = Troubles(product), (await product.stateful_set())["spec"]
        await product.lab.destroy(SECOND, "corrupt-wal")
        await troubles.halt_rollout()
        variable = [{"op": "add", "path": "/spec/template/spec/containers/0/env", "value": [{"name": "A"}]}]
        await product.kube.patch("statefulsets", STATEFUL_SET, variable, NAMESPACE)
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, advises("roll back to revision"))
        async with keeps_running(product, LAST, writes_to=FIRST):
            result = await recover(product, STATEFUL_SET)
        assert result.outcome == "left_incomplete", result.reason  # the member is still down
        assert f"replace {SECOND}" in result.reason
        assert (await product.stateful_set())["spec"]["template"] == before["template"]

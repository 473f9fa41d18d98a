"""One member has grown to three replicas, and nobody has added the members: the printed commands end with its data."""

import pytest

from lab.fixture.names import NAMESPACE, REPLICAS, SERVICE, STATEFUL_SET
from lab.options import LabOptions
from tests.support.product import product_in_lab, until
from tests.support.recoveries.members_left import listed
from tests.support.recoveries.recovery import recover, write
from tests.support.recoveries.split import keys_of, set_arguments, split_off, typed
from tests.support.remedies.commands import carries_out, paste
from tests.support.remedies.diagnosing import advises, diagnosed_when, is_healthy

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(900)]
FIRST, *NEW = REPLICAS
ROUTES = {"route-1", "route-2"}


def lab(directory):
    return product_in_lab(
        LabOptions(kubernetes="simulated", pod_management="Parallel", shapes=("on-delete",)), directory
    )


def scale_up_with(product, words):
    def holds(etcd):
        return (
            etcd["diagnosis"]
            and etcd["diagnosis"].get("root_cause") == "scaled_up"
            and words in etcd["summary"]
            and "recover" in etcd["next"]["commands"][-1]  # not while a new pod is starting
        )

    return diagnosed_when(product.lab.kubeconfig, NAMESPACE, holds)


async def assert_is_cured_without_restore(product, command):
    cluster = (await product.lab.call_etcd(FIRST, "maintenance/status", {}))["header"]["cluster_id"]
    result = await typed(product, command)
    assert (result.outcome, result.snapshot) == ("recovered", None), result.reason
    await diagnosed_when(product.lab.kubeconfig, NAMESPACE, is_healthy)
    assert [await keys_of(product, pod) for pod in REPLICAS] == [ROUTES] * 3
    assert (await product.lab.call_etcd(NEW[0], "maintenance/status", {}))["header"]["cluster_id"] == cluster
    return result


@pytest.mark.tier("ci")
@carries_out("diagnosis.causes.scaled_up.remedy_to_keep_original")
async def test_the_second_cluster_gives_way_although_it_has_more_members_and_more_writes(tmp_path):
    async with lab(tmp_path) as product:
        await split_off(product, FIRST, ROUTES)
        await product.lab.destroy(NEW[1], "hang")
        for pod in NEW:
            await product.lab.destroy(pod, "wipe")
        for number in range(5):
            await write(product, NEW[0], f"heartbeat-{number}")
        (command,) = (await scale_up_with(product, "Clients have written"))["next"]["commands"]
        result = await assert_is_cured_without_restore(product, command)
        assert result.plan.actions[0].startswith("restore nothing, and lose no write of the voters")


@pytest.mark.tier("all")
@pytest.mark.needs("kubectl")
@carries_out("diagnosis.advice.combined.by_recovery")
@pytest.mark.parametrize(
    "by_hand",
    [
        pytest.param(False, id="by a run"),
        pytest.param(
            True, id="by hand", marks=carries_out("diagnosis.repair.membership.remedy_to_be_reachable")
        ),
    ],
)
async def test_the_only_member_leaves_localhost_and_the_new_pods_join(tmp_path, by_hand):
    async with lab(tmp_path) as product:
        usual = (await product.stateful_set())["spec"]["template"]["spec"]["containers"][0]["args"]
        local = {
            "--initial-cluster": f"{FIRST}=https://localhost:2380",
            "--initial-advertise-peer-urls": "https://localhost:2380",
            "--listen-peer-urls": "https://localhost:2380",
        }
        await restart_empty(product, [FIRST], usual, local)

        async def is_alone():
            return len(await listed(product, FIRST)) == 1

        await until(is_alone)
        for key in ROUTES:
            await write(product, FIRST, key)
        await product.lab.destroy(NEW[1], "hang")
        await restart_empty(product, NEW, usual, {"--initial-cluster-state": "existing"})

        (restart,) = (await scale_up_with(product, f"its data in {FIRST}."))["next"]["commands"]
        assert "recover" in restart
        assert (await recover(product, STATEFUL_SET)).outcome == "recovered"
        if by_hand:
            await update_peer_url_by_hand(product, tmp_path)
        else:
            assert "the members have new peer URLs" in (await recover(product, STATEFUL_SET)).reason
        assert (await listed(product, FIRST))[0]["peerURLs"] == [f"https://{FIRST}.{SERVICE}:2380"]
        etcd = await diagnosed_when(product.lab.kubeconfig, NAMESPACE, advises("add the new members"))
        (recovery,) = etcd["next"]["commands"]
        await assert_is_cured_without_restore(product, recovery)


async def update_peer_url_by_hand(product, directory):
    """A run takes the new URL from the template, so it refuses while the pod has an earlier template."""
    changed = {"spec": {"template": {"metadata": {"annotations": {"changed": "yes"}}}}}
    generation = (await product.kube.patch("statefulsets", STATEFUL_SET, changed, NAMESPACE))["metadata"][
        "generation"
    ]

    async def is_observed():
        return (await product.stateful_set())["status"]["observedGeneration"] == generation

    await until(is_observed)
    (refusal,) = (await recover(product, STATEFUL_SET)).plan.refusals
    assert refusal.name == "peer URL"
    kubeconfig = product.lab.kubeconfig
    etcd = await diagnosed_when(kubeconfig, NAMESPACE, advises("a peer URL that other pods reach"))
    update, diagnose = etcd["next"]["commands"]
    assert " diagnose " in diagnose
    await paste([update], kubeconfig, directory)


async def restart_empty(product, pods, arguments, changed):
    flags = [argument.partition("=") for argument in arguments]
    await set_arguments(product, [name + equals + changed.get(name, value) for name, equals, value in flags])
    for pod in pods:
        await product.lab.destroy(pod, "wipe")
        await product.kube.delete("pods", pod, NAMESPACE)

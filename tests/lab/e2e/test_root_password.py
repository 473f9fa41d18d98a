"""`recover` gives root the password of the Secret, on real etcd with TLS and with bitnami's start scripts."""

import asyncio
import base64
import json
import shlex

import pytest

from lab.binaries import etcd_assets
from lab.options import LabOptions
from replace_etcd.cli.exits import Exit
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.models.etcd_diagnosis import RootCause
from tests.support.product import NAMESPACE, product_in_lab
from tests.support.recoveries.recovery import approve, next_question, recover, start_recovery
from tests.support.recoveries.root_password import (
    ETCD,
    KEY,
    MARKER,
    NAME,
    WITH_HOOK,
    WITHIN,
    WITHOUT_LIVENESS,
    ChartWithPassword,
)
from tests.support.remedies.commands import carries_out, check_of, paste
from tests.support.remedies.diagnosing import advises, diagnosed_when
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(900)]
CHECK = "root's password"
VARIABLE = f"{ETCD}/env/3"
FROM_SECRET = {"valueFrom": {"secretKeyRef": {"name": NAME, "key": KEY}}}
WITHOUT_SCRIPTS = [added(f"{ETCD}/command", ["etcd"]), {"op": "remove", "path": f"{ETCD}/readinessProbe"}]
WITHOUT_VARIABLE = [{"op": "remove", "path": VARIABLE}, WITHOUT_LIVENESS, *WITHOUT_SCRIPTS]
WITHOUT_SHELL = added(f"{ETCD}/image", "quay.io/coreos/etcd:v3.6.4")
WITHOUT_IDENTITY = added(f"{ETCD}/env/-", {"name": "ETCD_CLIENT_CERT_AUTH", "value": "false"})
"""The members then deny their status to an `etcdctl` that does not log in, whatever their release."""


def lab(tmp_path, series="", **options):
    etcd = [folder for folder in etcd_assets() if folder.name.startswith(series)][-1:]
    bitnami = LabOptions(etcd=next(iter(etcd), None), shape="bitnami", **options)
    return product_in_lab(bitnami, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path))


async def filled(product, members=3):
    chart = ChartWithPassword(product, members)
    await chart.fill()
    return chart, await chart.content()


async def histories(client):
    runs = [client.get_workflow_handle(run.id, run_id=run.run_id) async for run in client.list_workflows()]
    return b"".join([event.SerializeToString() for run in runs async for event in run.fetch_history_events()])


async def run_printed(product, command):
    code, *said = await product.run_cli(*shlex.split(command)[1:], "--confirm", NAME)
    assert code == Exit.OK, said
    return "".join(said)


@pytest.mark.tier("ci")
@pytest.mark.needs("kubernetes")
@carries_out("diagnosis.evidence.password.remedy_to_set_password")
@pytest.mark.kept_lab
async def test_root_gets_the_password_of_the_secret_and_nothing_else_changes(tmp_path):
    """First the pods still have the old password, and then nobody has."""
    async with lab(tmp_path, kubernetes="real") as product:
        chart, content = await filled(product)
        await chart.edit(WITH_HOOK)
        objects = await chart.objects()

        await chart.change_secret()
        passwords = [chart.password]
        result = await recover(product, NAME)
        await chart.is_cured(result, content)
        assert result.plan.recovery.password_change.restarted == chart.pods

        await chart.lose_password()
        passwords.append(chart.password)
        await chart.run("etcd-1", "touch", MARKER)
        diagnosis = (await product.result(await product.start(dry_run=True))).plan.diagnosis
        assert diagnosis.root_cause is RootCause.WRONG_PASSWORD
        printed = await run_printed(product, diagnosis.remedy.commands[0])
        assert "root has the password of Secret etcd; nothing was restored" in printed
        assert await chart.own_logins() == dict.fromkeys(chart.pods, "accepted")
        assert (await chart.content(), await chart.objects()) == (content, objects)
        assert (await chart.run("etcd-1", "test", "-e", MARKER)).exit_code == 1

        places = {
            "histories": await histories(product.client),
            "log": product.worker.log.read_bytes(),
            "output": printed.encode(),
            "events": json.dumps(await product.kube.list("events", NAMESPACE)).encode(),
        }
        assert b"append_audit_events" in places["histories"], "the history has the audit's events, too"
        assert [where for where, text in places.items() if NAMESPACE.encode() not in text] == []
        assert [
            where for where, text in places.items() for password in passwords if password.encode() in text
        ] == []


@pytest.mark.tier("all")
@pytest.mark.parametrize(("series", "members"), [("3.5", 3), ("3.6", 5), ("3.7", 3)])
async def test_only_one_member_stops_if_the_quorum_can_spare_it(tmp_path, series, members):
    async with lab(tmp_path, series, kubernetes="simulated", members=members) as product:
        chart, content = await filled(product, members)
        await chart.edit(WITHOUT_LIVENESS)
        await chart.lose_password()
        starts = await chart.starts()
        await chart.is_cured(await recover(product, NAME), content)
        assert [pod for pod, now in (await chart.starts()).items() if now != starts[pod]] == chart.pods[-1:]

        starts = await chart.starts()
        again = await recover(product, NAME)
        assert (again.outcome, "nothing to recover" in again.reason) == ("refused", True)
        assert await chart.starts() == starts


@pytest.mark.tier("all")
async def test_the_password_is_found_in_each_kind_of_variable(tmp_path):
    mount = {"name": "password", "mountPath": "/secret"}
    in_file = [
        added("/spec/template/spec/volumes/-", {"name": "password", "secret": {"secretName": NAME}}),
        added(f"{ETCD}/volumeMounts/-", mount),
        added(f"{ETCD}/env/-", {"name": "ETCD_ROOT_PASSWORD_FILE", "value": f"/secret/{KEY}"}),
    ]
    of_etcdctl = [
        added(f"{ETCD}/env/-", {"name": "OWN", **FROM_SECRET}),
        added(f"{ETCD}/env/-", {"name": "ETCDCTL_USER", "value": "root:$(OWN)"}),
    ]
    inherited = [
        added(f"{ETCD}/envFrom", [{"prefix": "ETCD_", "secretRef": {"name": "variables"}}]),
        WITHOUT_IDENTITY,
    ]
    async with lab(tmp_path, kubernetes="simulated") as product:
        chart, content = await filled(product)
        await product.kube.create("secrets", {"metadata": {"name": "variables"}, "data": {}}, NAMESPACE)
        template = (await product.kube.get("statefulsets", NAME, NAMESPACE))["spec"]["template"]
        for patch, place in ((in_file, ()), (of_etcdctl, ()), (inherited, ("ROOT_PASSWORD", "variables"))):
            await chart.edit(added("/spec/template", template), *WITHOUT_VARIABLE, *patch)
            await chart.change_secret("", *place)
            await chart.restart()
            result = await recover(product, NAME)
            await chart.is_cured(result, content)
            assert result.plan.diagnosis.root_cause is RootCause.WRONG_PASSWORD


@pytest.mark.tier("all")
@carries_out("diagnosis.evidence.password.remedy_to_try_password")
async def test_an_image_without_a_shell_gets_the_password_too(tmp_path):
    async with lab(tmp_path, "3.6", kubernetes="simulated") as product:
        chart, content = await filled(product)
        await chart.edit(WITHOUT_LIVENESS, *WITHOUT_SCRIPTS, WITHOUT_SHELL, WITHOUT_IDENTITY)
        await chart.lose_password()
        diagnosis = (await product.result(await product.start(dry_run=True))).plan.diagnosis
        printed = await run_printed(product, diagnosis.next.remedy.commands[0])
        assert "0 of 3 voters" not in printed
        assert (await chart.accepts(chart.password), await chart.content()) == (True, content)


@pytest.mark.tier("ci")
@pytest.mark.needs("kubernetes")
async def test_alarm_in_an_image_without_a_shell_is_disarmed_from_a_client_pod(tmp_path):
    async with lab(tmp_path, "3.6", kubernetes="real") as product:
        chart, _ = await filled(product)
        await chart.edit(WITHOUT_LIVENESS, *WITHOUT_SCRIPTS, WITHOUT_SHELL, WITHOUT_IDENTITY)
        await chart.restart()
        alarm = {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "7"}
        await product.lab.call_etcd(chart.pods[0], "maintenance/alarm", alarm)
        plan = (await product.result(await product.start())).plan
        (command,) = check_of(plan, "cause of the failure").commands
        code, *said = await product.run_cli(*shlex.split(command)[1:], "--confirm", NAME)
        assert (code, "NOSPACE" in "".join(said)) == (0, True), "".join(said)
        assert "alarms" not in await product.lab.call_etcd(
            chart.pods[0], "maintenance/alarm", {"action": "GET"}
        )


@pytest.mark.tier("all")
async def test_of_several_client_secrets_the_request_has_to_name_one(tmp_path):
    async with lab(tmp_path, kubernetes="simulated") as product:
        chart, content = await filled(product)
        await chart.edit(*WITHOUT_VARIABLE)
        await chart.lose_password()
        await product.replace_worker(REPLACE_ETCD_CLIENT_SECRET=f"another/password,{NAME}/{KEY}")
        assert "not certain which Secret" in (await recover(product, NAME)).reason
        await chart.is_cured(await recover(product, NAME, client_secret=NAME), content)


@pytest.mark.tier("all")
async def test_an_uncertain_password_is_refused(tmp_path):
    second = [
        added(f"{ETCD}/env/-", {"name": "ETCDCTL_USER", "value": "root"}),
        added(f"{ETCD}/env/-", {"name": "ETCDCTL_PASSWORD", "value": "another"}),
    ]
    async with lab(tmp_path, kubernetes="simulated") as product:
        chart, _ = await filled(product)
        await chart.edit(WITHOUT_LIVENESS, *WITHOUT_SCRIPTS)
        await chart.lose_password("two words")
        starts = await chart.starts()
        assert "would cut off" in (await recover(product, NAME)).reason
        await chart.edit(*second)
        await chart.change_secret()
        assert "several different passwords" in (await recover(product, NAME)).reason
        assert (await chart.starts(), await chart.accepts(chart.password)) == (starts, False)


@pytest.mark.tier("all")
@pytest.mark.needs("kubernetes")
async def test_a_secret_that_works_again_is_not_set_and_its_pods_are_restarted(tmp_path):
    """Somebody puts the old password back while the run waits for its approval."""
    async with lab(tmp_path, kubernetes="real") as product:
        chart, content = await filled(product)
        old = base64.b64decode((await product.kube.get("secrets", NAME, NAMESPACE))["data"][KEY]).decode()
        await chart.lose_password()
        starts = await chart.starts()
        handle = await start_recovery(product)
        assert (await next_question(product, handle)).waiting_for == "approval"
        await chart.change_secret(old)
        await approve(handle, NAME)
        result = await product.result(handle)
        assert (result.outcome, await chart.starts()) == ("refused", starts), result.reason

        assert (await recover(product, NAME)).outcome == "recovered"
        assert await chart.own_logins() == dict.fromkeys(chart.pods, "accepted")
        assert await chart.content() == content


@pytest.mark.tier("all")
async def test_with_a_lost_quorum_the_restore_sets_the_password(tmp_path):
    async with lab(tmp_path, kubernetes="simulated") as product:
        chart, content = await filled(product)
        await chart.lose_password()
        await asyncio.gather(*(product.lab.destroy(pod, "corrupt-db") for pod in chart.pods[:2]))
        result = await recover(product, NAME)
        assert (result.outcome, result.plan.recovery.password_change) == ("recovered", None), result.reason
        await until(chart.all_serve, within=WITHIN)
        assert (await chart.accepts(chart.password), (await chart.content())["keys"]) == (
            True,
            content["keys"],
        )


@pytest.mark.tier("all")
async def test_if_no_other_pod_can_have_the_peer_certificates_the_earlier_password_cures(tmp_path):
    peer = "/opt/bitnami/etcd/certs/peer"
    mounts = [{"name": "etcd-peer-certs", "mountPath": "/from"}, {"name": "copied", "mountPath": peer}]
    copy = {"name": "copy", "image": "copy", "command": ["sh", "-c", f"cp /from/* {peer}"]}
    async with lab(tmp_path, kubernetes="simulated") as product:
        chart, content = await filled(product)
        await chart.edit(
            added("/spec/template/spec/volumes/-", {"name": "copied", "emptyDir": {}}),
            added("/spec/template/spec/initContainers", [copy | {"volumeMounts": mounts}]),
            added(f"{ETCD}/volumeMounts/2/name", "copied"),
        )
        earlier = (await product.kube.get("secrets", NAME, NAMESPACE))["data"][KEY]
        await chart.lose_password()
        refusal = check_of((await recover(product, NAME)).plan, CHECK)
        assert "no member can run in a Pod of ours" in refusal.evidence
        assert f"earlier password back into Secret {NAME}" in refusal.remedy
        await chart.change_secret(base64.b64decode(earlier).decode())
        result = await recover(product, NAME)
        assert result.outcome == "recovered", result.reason
        await until(chart.all_serve, within=WITHIN)
        assert (await chart.accepts(chart.password), (await chart.content())["keys"]) == (
            True,
            content["keys"],
        )


@pytest.mark.tier("all")
@pytest.mark.needs("kubernetes")
async def test_with_disaster_recovery_each_advice_is_accepted_and_nothing_is_about_a_restore(tmp_path):
    async with lab(tmp_path, kubernetes="real") as product:
        chart, content = await filled(product)
        await chart.lose_password()  # with the option, that restart would delete the data
        await chart.edit(added(f"{ETCD}/env/-", {"name": "ETCD_DISASTER_RECOVERY", "value": "yes"}))
        kubeconfig = product.lab.kubeconfig
        etcd = await diagnosed_when(kubeconfig, NAMESPACE, advises("start and delete no pod yet"))
        await paste(etcd["next"]["commands"], kubeconfig, tmp_path)
        etcd = await diagnosed_when(kubeconfig, NAMESPACE, lambda etcd: not advises("delete no pod")(etcd))
        (command,) = etcd["next"]["commands"]
        printed = await run_printed(product, command)
        assert ("nothing was restored" in printed, "restored data" in printed) == (True, False)
        assert (await chart.accepts(chart.password), await chart.content()) == (True, content)

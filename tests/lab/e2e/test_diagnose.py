"""`diagnose` on real etcd: what it says, that `survey` and `plan` say the same, and that its commands help."""

import json
import shlex
import shutil
import time

import pytest
import pytest_asyncio
from temporalio.testing import ActivityEnvironment

from activities.inspections.etcd_clusters import SurveyActivities
from lab.binaries import etcd_assets
from lab.fixture.names import NAMESPACE, REPLICAS, SECRET, node_of
from lab.options import LabOptions
from replace_etcd.diagnosis.advice.combined import remedy_to_change, remedy_to_change_by_hand
from replace_etcd.diagnosis.changes.of_template import Change
from replace_etcd.diagnosis.changes.safe_start import remedy_to_turn_off
from replace_etcd.diagnosis.observation import kept_data
from replace_etcd.diagnosis.observation.value import MemberEvidence
from replace_etcd.diagnosis.survey import many_etcds
from replace_etcd.kubernetes.objects import Claim, StatefulSet
from replace_etcd.kubernetes.shapes.template_edits import setting
from replace_etcd.models.result import ReplacementResult
from replace_etcd.models.survey import SurveyRequest
from replace_etcd.recovery.target import refuse_rights
from tests.support.activity_harness import ActivityHarness
from tests.support.backends.lab import lab_backend
from tests.support.kubernetes import audit_log
from tests.support.lab.kubectl import KubectlError
from tests.support.product import product_in_lab, replaced
from tests.support.remedies.commands import carries_out, paste
from tests.support.remedies.diagnosing import (
    ETCDCTL,
    OwnEtcd,
    advises,
    diagnose,
    diagnosed_when,
    has_problem,
    is_healthy,
)

pytestmark = [pytest.mark.tier("ci"), pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]
QUESTIONS = {"endpoint status", "endpoint hashkv", "member list", "alarm list"}
QUOTA = 4 * 2**20


@pytest.fixture(autouse=True)
def patient_survey(monkeypatch):
    monkeypatch.setattr(many_etcds, "ALL_ANSWERS_SECONDS", 120.0)


async def assert_all_agree(backend, etcd):
    """The plan refuses with the same diagnosis, and the survey of all namespaces finds no replacement possible."""
    harness = ActivityHarness.in_lab(backend)
    plan = await harness.plan(user_cluster=etcd["namespace"])
    assert plan.target is None
    assert plan.diagnosis.cluster_cause == etcd["diagnosis"]["problem"], plan.refusals
    assert "quorum is lost" not in str(plan.refusals)
    request = SurveyRequest(user_cluster=etcd["namespace"])
    (surveyed,) = (
        await ActivityEnvironment().run(SurveyActivities(harness.tools).survey_etcd, request)
    ).etcds
    assert surveyed.replacement == "refused"
    assert surveyed.diagnosis.cluster_cause == plan.diagnosis.cluster_cause


async def test_it_only_reads_from_health_to_a_lost_quorum(tmp_path):
    log = tmp_path / "audit.log"
    async with lab_backend(LabOptions(kubernetes="simulated", audit_log=log)) as backend:
        kubeconfig, began = backend.lab.kubeconfig, time.time()
        (tmp_path / ".kube").mkdir()
        (tmp_path / ".kube/config").symlink_to(kubeconfig)
        code, output, errors = await diagnose("", HOME=str(tmp_path), PYTHONPROFILEIMPORTTIME="1")
        assert (code, output.splitlines()[-1]) == (0, "All three members are healthy."), errors
        assert [line.split()[3] for line in output.splitlines()[2:5]].count("leader") == 1
        assert "replace_etcd.diagnosis.survey.direct" in errors
        assert "temporalio" not in errors

        code, output, errors = await diagnose(kubeconfig, "--user-cluster", "user-clustr-1")
        assert (code, output) == (3, "")
        assert f"did you mean {NAMESPACE}?" in errors

        await backend.lab.destroy(REPLICAS[1], "corrupt-wal")
        await diagnosed_when(
            kubeconfig,
            NAMESPACE,
            lambda etcd: etcd["replacement"] == "possible" and "damaged" in etcd["summary"],
        )
        code, output, _ = await diagnose(kubeconfig)
        assert code == 1
        assert output.splitlines()[-1] == f"  replace-etcd --local start --user-cluster {NAMESPACE}"

        await backend.lab.destroy(REPLICAS[2], "corrupt-wal")
        etcd = await diagnosed_when(
            kubeconfig,
            NAMESPACE,
            lambda etcd: etcd["replacement"] == "restore" and etcd["summary"].count("is damaged") == 2,
        )
        (recover,), command = etcd["next"]["commands"], etcd["next"]["afterwards"].split("`")[1]
        assert recover == f"replace-etcd recover --user-cluster {NAMESPACE} --stateful-set kube-etcd"
        await paste([f"cd {tmp_path}; {command}; [ $? = 1 ]"], kubeconfig, tmp_path)
        (reported,) = json.loads((tmp_path / "etcd-report.json").read_text())["etcds"]
        assert "crc mismatch" in str(reported["evidence"]["members"][1])

    requests = audit_log.requests(log, "replace-etcd", began, time.time())
    assert {request.verb for request in requests if not request.command} == {"get", "list"}
    execs = [request.command for request in requests if request.command]
    batches = [command for command in execs if command[1] == "-c" and command[2] != kept_data.LIST]
    batched = [shlex.split(question) for batch in batches for question in batch[4:]]
    commands = [
        [word for word in command if not word.startswith("--")]
        for command in (*execs, *batched)
        if command[1] != "-c"
    ]
    assert {" ".join(command[1:3]) for command in commands if command[0] != "cat"} == QUESTIONS


@pytest.mark.tier("all")
@pytest.mark.needs("kubectl")
@carries_out("diagnosis.advice.combined.advise")
async def test_the_next_command_replaces_the_member(tmp_path):
    async with product_in_lab(LabOptions(kubernetes="simulated"), tmp_path) as product:
        kubeconfig = product.lab.kubeconfig
        await product.destroy(REPLICAS[1], "corrupt-wal")
        etcd = await diagnosed_when(kubeconfig, NAMESPACE, lambda etcd: etcd["replacement"] == "possible")
        await paste(etcd["next"]["commands"], kubeconfig, tmp_path, TEMPORAL_ADDRESS=product.temporal.address)
        run = product.client.get_workflow_handle(f"replace-etcd.{NAMESPACE}", result_type=ReplacementResult)
        replaced(await product.result(run), await product.judgement())
        await diagnosed_when(kubeconfig, NAMESPACE, is_healthy)


async def fill(own, key):
    """Write until the quota is exceeded; `$i` in the key counts."""
    put = f'{shlex.join(ETCDCTL)} put "{key}"'
    script = f"i=0; while head -c 150000 /dev/zero | tr '\\0' x | {put}; do i=$((i+1)); done 2>&1"
    assert "database space exceeded" in await own.kubectl("exec", REPLICAS[0], "--", "sh", "-c", script)


async def fill_with_live_data(own):
    """Write until the quota is exceeded, so that a defragmentation frees almost nothing.

    The large values of `fill` can leave a quarter of the pages unused, so these transactions have small values.
    """
    script = f"""
        value=$(head -c 1000 /dev/zero | tr '\\0' x)
        puts() {{ echo; for key in $(seq 128); do echo "put /registry/events/$i/$key $value"; done; echo; echo; }}
        i=0; while puts | {shlex.join(ETCDCTL)} txn >/dev/null; do i=$((i+1)); done 2>&1
    """
    assert "database space exceeded" in await own.kubectl("exec", REPLICAS[0], "--", "sh", "-c", script)


@pytest.mark.needs("kubectl")
@pytest.mark.parametrize(
    "release",
    ["", pytest.param("3.5", marks=pytest.mark.needs("etcd-3.5"))],
)
@carries_out("diagnosis.advice.combined.remedy_to_run_repair")
@pytest.mark.kept_lab
@pytest.mark.tier("all")
async def test_a_full_database(tmp_path, release):
    folders = [asset for asset in etcd_assets() if asset.name.startswith(release)]
    async with lab_backend(LabOptions(etcd=folders[-1] if folders else None)) as backend:
        own = OwnEtcd(backend, "full", tmp_path)
        own.set_flag("quota-backend-bytes", QUOTA)
        await own.create()
        await own.when(
            lambda etcd: is_healthy(etcd) and all(member["health"] == "ready" for member in etcd["members"])
        )
        await own.etcdctl("put", "kept", "value")
        before = await own.restarts()

        await fill(own, "one-key")
        etcd = await own.when(has_problem("database_full", "a quota of 4.0 MiB"))
        await assert_all_agree(backend, etcd)
        assert len(etcd["next"]["commands"]) == 1
        await own.carry_out(etcd)
        await own.when(is_healthy)
        assert (await own.etcdctl("get", "kept")).split() == ["kept", "value"]

        assert await own.restarts() == before
        await fill(own, "/registry/events/$i")
        await own.carry_out(await own.when(has_problem("database_full", "raise the quota to 8.0 MiB")))
        await own.etcdctl("put", "again", "value")
        assert (await own.etcdctl("get", "kept")).split() == ["kept", "value"]
        assert (await own.when(is_healthy))["next"] is None
        assert (await own.update_strategy())["type"] == "RollingUpdate"


@pytest_asyncio.fixture(scope="class", loop_scope="class")
async def backend():
    async with lab_backend(LabOptions()) as started:
        yield started


@pytest.mark.tier("all")
@pytest.mark.needs("kubectl")
@pytest.mark.asyncio(loop_scope="class")
class TestOnOneLab:
    @carries_out(
        "diagnosis.repair.alarms.remedy_to_end_corrupt_alarm", "diagnosis.repair.alarms.remedy_without_run"
    )
    async def test_alarms_that_no_member_explains(self, backend, tmp_path):
        kubeconfig = backend.lab.kubeconfig
        for alarm, problem in (("NOSPACE", "database_full"), ("CORRUPT", "corrupt_alarm")):
            raised = {"action": "ACTIVATE", "alarm": alarm, "memberID": "7"}
            await backend.lab.call_etcd(REPLICAS[0], "maintenance/alarm", raised)
            etcd = await diagnosed_when(kubeconfig, NAMESPACE, has_problem(problem))
            assert f"{alarm} of a former member" in etcd["summary"]
            await assert_all_agree(backend, etcd)
            await paste(etcd["next"]["commands"], kubeconfig, tmp_path)
            await diagnosed_when(kubeconfig, NAMESPACE, is_healthy)

    @carries_out("diagnosis.advice.expiry.remedy_to_store")
    async def test_expired_certificates(self, backend, tmp_path):
        """Simulated nodes update the files of a Secret only for a new pod, so the test deletes the pods."""
        own = OwnEtcd(backend, "expired", tmp_path)
        await own.create()
        await own.when(is_healthy)
        await own.etcdctl("put", "kept", "value")
        await own.kube.replace("secrets", own.secret(own.expired()), own.namespace)
        await own.kubectl("delete", "pod", *REPLICAS)
        etcd = await own.when(has_problem("expired_certificate", f"{SECRET}/etcd.crt, {SECRET}/etcd.key"))
        assert "etcd.crt expired 20" in etcd["summary"]
        await assert_all_agree(backend, etcd)

        before = await own.kube.get("secrets", SECRET, own.namespace)
        with pytest.raises(KubectlError):
            await own.carry_out(etcd)
        assert await own.kube.get("secrets", SECRET, own.namespace) == before

        (tmp_path / SECRET).mkdir()
        for file in (own.pair.certificate, own.pair.key):
            shutil.copy(file, tmp_path / SECRET)
        await own.carry_out(etcd)
        await own.kubectl("delete", "pod", *REPLICAS, "--wait=false")
        await own.when(is_healthy)
        assert (await own.etcdctl("get", "kept")).split() == ["kept", "value"]

    async def test_a_cluster_that_never_formed_for_its_flag_and_its_probe(self, backend, tmp_path):
        own = OwnEtcd(backend, "ordered", tmp_path)
        own.set_flag("initial-cluster-state", "existing")
        own.stateful_set["spec"]["podManagementPolicy"] = "OrderedReady"
        own.container["readinessProbe"]["httpGet"]["path"] = "/health"
        await own.create()
        etcd = await own.when(has_problem("never_formed", "set --initial-cluster-state to new"))
        await assert_all_agree(backend, etcd)
        await own.carry_out(etcd)
        assert (await own.when(is_healthy))["next"] is None
        assert "readinessProbe" in await own.kubectl("get", "pod", REPLICAS[0], "--output=json")

    @carries_out("diagnosis.changes.untried.remedy_to_undo")
    async def test_pending_change_is_taken_back_before_the_quota_is_raised(self, backend, tmp_path):
        own = OwnEtcd(backend, "pending", tmp_path)
        own.set_flag("quota-backend-bytes", 3 * QUOTA)
        own.stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
        await own.create()
        await own.when(is_healthy)
        await fill_with_live_data(own)
        await own.add_flag("--snapshot-count=1e+06")
        restarts = await own.restarts()
        with pytest.raises(KubectlError, match="snapshot-count"):
            await own.carry_out(await own.when(has_problem("database_full")))
        await own.carry_out(await own.when(has_problem("database_full", "no member has run with")))
        await own.when(has_problem("database_full", "raise the quota to"))
        assert await own.restarts() == restarts

    @carries_out("diagnosis.repair.defragmentation.remedy_for_danger")
    async def test_compaction_by_hand_shows_that_a_defragmentation_is_safe(self, backend, tmp_path):
        """Simulated nodes enforce no memory limit."""
        own = OwnEtcd(backend, "limited", tmp_path)
        own.set_flag("quota-backend-bytes", 3 * QUOTA)
        own.container["resources"] = {"limits": {"memory": "16Mi"}}
        own.stateful_set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = (
            "10Mi"
        )
        await own.create()
        await own.when(is_healthy)
        await own.etcdctl("put", "other-key", "value")
        await fill(own, "one-key")
        await own.carry_out(await own.when(has_problem("database_full", "compact etcd yourself")))
        await own.etcdctl("del", "other-key")  # even after `--physical`, the size in use may lag
        await own.when(has_problem("database_full", "discard the history"))

    async def test_size_that_a_compaction_has_left_behind_is_not_taken_for_live_data(self, backend, tmp_path):
        own = OwnEtcd(backend, "compacted", tmp_path)
        own.set_flag("quota-backend-bytes", 3 * QUOTA)
        own.stateful_set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = (
            "30Mi"
        )
        await own.create()
        await own.when(is_healthy)
        await own.etcdctl("put", "other-key", "value")
        await fill(own, "one-key")
        header = json.loads(await own.etcdctl("get", "other-key", "--write-out=json"))["header"]
        await own.etcdctl("compact", str(header["revision"]))
        etcd = await own.when(has_problem("database_full", "delete one unneeded key"))
        assert "live data" not in etcd["next"]["sentence"].lower()
        await own.etcdctl("del", "other-key")
        await own.carry_out(await own.when(has_problem("database_full", "discard the history")))
        await own.etcdctl("put", "again", "value")

    async def test_live_data_on_volumes_without_room_for_a_higher_quota(self, backend, tmp_path):
        own = OwnEtcd(backend, "small", tmp_path)
        own.set_flag("quota-backend-bytes", 3 * QUOTA)
        own.stateful_set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = (
            "30Mi"
        )
        await own.create()
        await own.when(is_healthy)
        await fill_with_live_data(own)
        with pytest.raises(KubectlError, match="expand the volumes"):
            await own.carry_out(await own.when(has_problem("database_full")))
        etcd = await own.when(has_problem("database_full", "delete one unneeded key"))
        assert "expand the volumes" in etcd["next"]["afterwards"]
        await own.etcdctl("del", "--prefix", "/registry/events/")
        await own.carry_out(await own.when(has_problem("database_full", "discard the history")))
        await own.etcdctl("put", "again", "value")

    @pytest.mark.tier("all")
    async def test_disaster_recovery_is_suspended_for_the_restarts(self, backend, tmp_path):
        own = OwnEtcd(backend, "disaster", tmp_path)
        own.container["env"].append({"name": "ETCD_DISASTER_RECOVERY", "value": "yes"})
        own.stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
        await own.create()
        assert "deletes its data" in (await own.when(is_healthy))["cautions"][0]
        await own.etcdctl("put", "kept", "value")
        await own.add_flag("--wrong")
        await own.kubectl("delete", "pod", *REPLICAS)
        etcd = await own.when(lambda etcd: etcd["summary"].count("-wrong") == len(REPLICAS))
        plan = await ActivityHarness.in_lab(backend).plan(user_cluster=own.namespace)
        assert [refusal.commands for refusal in plan.refusals] == [etcd["next"]["commands"]]
        await own.carry_out(etcd)
        assert "deletes its data" in (await own.when(is_healthy))["cautions"][0]
        revisions = await own.kube.list("controllerrevisions", own.namespace)
        assert ["'value': 'no'" in str(revision) for revision in revisions].count(True) == 1
        assert (await own.etcdctl("get", "kept")).split() == ["kept", "value"]

    async def test_rollout_of_a_wrong_option_is_rolled_back_to_the_update_strategy(self, backend, tmp_path):
        own = OwnEtcd(backend, "rollout", tmp_path)
        await own.create()
        await own.when(is_healthy)
        await own.add_flag("--no-such-option")
        etcd = await own.when(advises("roll back to revision 1"))
        survivors = await own.restarts(but=REPLICAS[2])
        await own.carry_out(etcd)
        assert (await own.update_strategy())["type"] == "RollingUpdate"
        assert (await own.when(is_healthy))["next"] is None
        assert await own.restarts(but=REPLICAS[2]) == survivors

    @carries_out("diagnosis.advice.outside_template.uncordon")
    async def test_two_cordoned_nodes_are_uncordoned(self, backend, tmp_path):
        own = OwnEtcd(backend, "cordoned", tmp_path)
        await own.create()
        await own.when(is_healthy)
        await own.kubectl("cordon", *map(node_of, REPLICAS[1:]))
        await own.kubectl("delete", "pod", *REPLICAS[1:])
        await own.carry_out(await own.when(lambda etcd: str(etcd["next"]["commands"]).count("uncordon") == 2))
        await own.when(is_healthy)

    @carries_out(
        "diagnosis.advice.combined.remedy_to_change",
        "diagnosis.advice.combined.remedy_to_change_by_hand",
        "diagnosis.advice.combined.remedy_to_stop_rollouts",
        "diagnosis.changes.safe_start.remedy_to_turn_off",
        "recovery.target.refuse_rights",
    )
    async def test_edits_by_hand_start_no_rollout_and_a_repair_finishes_them(self, backend, tmp_path):
        own = OwnEtcd(backend, "by-hand", tmp_path)
        own.container["env"].append({"name": "ETCD_DISASTER_RECOVERY", "value": "yes"})
        await own.create()
        await own.when(is_healthy)
        name, path = own.container["name"], ["spec", "containers", own.container["name"], "resources"]
        member = MemberEvidence(REPLICAS[2], name, None, claims=[Claim({"metadata": {}})])
        survivors = await own.restarts(but=member.name)

        def more_memory(found):
            edits = setting(found["spec"]["template"], path, {"limits": {"memory": "2Gi"}})
            return remedy_to_change(found, Change("raise the limit", edits), member)

        for remedy in (
            lambda found: remedy_to_change_by_hand(found, Change("correct the limit", is_unknown=True)),
            lambda found: remedy_to_turn_off(found, name),
            more_memory,
        ):
            found = StatefulSet(await own.kube.get("statefulsets", "kube-etcd", own.namespace))
            await paste(remedy(found).commands, own.kubeconfig, tmp_path, KUBE_EDITOR="true")
        await own.when(lambda etcd: is_healthy(etcd) and etcd["next"])
        assert await own.restarts(but=member.name) == survivors

        (local,) = refuse_rights(own.namespace, "kube-etcd", ["patch pods"]).commands
        await paste([f"{local} --confirm kube-etcd"], own.kubeconfig, tmp_path)
        assert (await own.update_strategy())["type"] == "RollingUpdate"
        for pod in await own.kube.list("pods", own.namespace):
            (container,) = pod["spec"]["containers"]
            assert (container["env"][-1]["value"], container["resources"]["limits"]) == (
                "yes",
                {"memory": "2Gi"},
            )

    async def test_first_pod_that_cannot_start_holds_back_the_others(self, backend, tmp_path):
        own = OwnEtcd(backend, "held", tmp_path)
        await own.create()
        await own.when(is_healthy)
        await own.etcdctl("put", "kept", "value")
        await own.kubectl("delete", "statefulset", "kube-etcd", "--cascade=foreground")
        own.stateful_set["spec"]["podManagementPolicy"] = "OrderedReady"
        own.container["readinessProbe"]["httpGet"]["path"] = "/health"
        own.set_flag("no-such-option", "true")
        await own.kube.create("statefulsets", own.stateful_set, own.namespace)
        await own.carry_out(await own.when(advises("remove --no-such-option")))
        etcd = await own.when(is_healthy)
        assert (await own.etcdctl("get", "kept")).split() == ["kept", "value"]
        assert "With OrderedReady the other pods wait" in etcd["cautions"][0]

    @carries_out("diagnosis.causes.etcd_detectors.unpublished_names")
    async def test_a_cluster_that_never_formed_for_its_service(self, backend, tmp_path):
        own = OwnEtcd(backend, "new", tmp_path)
        own.service["spec"]["publishNotReadyAddresses"] = False
        own.container["readinessProbe"]["httpGet"]["path"] = "/health"
        await own.create()
        await own.carry_out(await own.when(has_problem("never_formed", "publish every pod")))
        await own.when(is_healthy)

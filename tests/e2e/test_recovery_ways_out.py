"""The commands that lead to a recovery, and those that a refused recovery prints, are carried out."""

import asyncio
import shlex

import pytest

from lab.binaries import temporal_program
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.support.meddling import asked, etcd_35, into_the_window, let_it_start, nothing_left
from tests.support.product import NAMESPACE, product_in_lab
from tests.support.way_out import carries_out, check_of, paste

pytestmark = pytest.mark.needs("namespaces", "kubernetes", "etcd-3.5", "time")


async def recovery(product, workflow_id=f"recover-etcd.{NAMESPACE}"):
    request = {"user_cluster": NAMESPACE, "dry_run": True}
    return await product.client.start_workflow(
        "RecoverEtcd", request, id=workflow_id, task_queue="replace-etcd", result_type=ReplacementResult
    )


async def typed(product, command, *more):
    code, *said = await product.run_cli(*shlex.split(command)[1:], *more)
    assert code == 0, said


@carries_out("diagnosis.judge.recover_instead", "activities.recovery_plan._unfinished")
async def test_the_command_of_a_refused_plan_recovers_and_a_second_run_names_the_first(tmp_path):
    async with product_in_lab(etcd_35("real"), tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        assert (await product.etcdctl("kube-etcd-2", "put", "before", "yes")).exit_code == 0
        for replica in ("kube-etcd-0", "kube-etcd-1"):
            await product.lab.destroy(replica, "corrupt-wal")
        (refusal,) = (await product.result(await product.start(dry_run=True))).plan.refusals
        await typed(product, *refusal.commands)
        first = product.client.get_workflow_handle(f"recover-etcd.{NAMESPACE}")
        await asked(product, first)

        second = await product.result(await recovery(product, "second"))
        (watch,) = check_of(second.plan, "no other recovery").commands
        approve = f"replace-etcd approve {NAMESPACE} --confirm kube-etcd"
        await asyncio.gather(typed(product, watch), typed(product, approve))
        assert "yes" in (await product.etcdctl("kube-etcd-0", "get", "before")).stdout


@carries_out("activities.recovery_plan._check_replacement", "recovery.findings.replace_instead")
async def test_with_a_quorum_the_printed_commands_finish_the_replacement(tmp_path):
    async with product_in_lab(etcd_35("real"), tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        await product.destroy()
        await into_the_window(product)
        refused = await product.result(await recovery(product))
        (terminate,) = check_of(refused.plan, "no running replacement").commands
        await paste(
            [f"{temporal_program().parent}/{terminate}"],
            product.lab.kubeconfig,
            tmp_path,
            TEMPORAL_ADDRESS=product.temporal.address,
        )

        refused = await product.result(await recovery(product))
        assert refused.outcome is Outcome.REFUSED
        (start,) = check_of(refused.plan, "need for a restore").commands
        await let_it_start(product)
        await typed(product, start, "--watch")
        await nothing_left(product)

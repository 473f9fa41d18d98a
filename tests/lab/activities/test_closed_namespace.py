"""A mistyped namespace gets one refusal from a worker whose permissions are bound to namespaces."""

import pytest
from temporalio.testing import ActivityEnvironment

from activities.recovery.planning import RecoveryPlanActivities
from activities.replacement.preflight import PreflightActivities
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.settings import Settings
from tests.support.activity_harness import IDENTITY
from tests.support.rights.limited_worker import grant, worker
from tests.support.waiting import until

__all__ = ["worker"]

pytestmark = pytest.mark.tier("ci")


async def checks_of_plans(worker, harness, namespace):
    tools = Toolbox(worker, Settings(namespaces=["milvus"]), IDENTITY, harness.tools.runs)
    run = ActivityEnvironment().run
    replacement = await run(PreflightActivities(tools).preflight, ReplacementRequest(user_cluster=namespace))
    recovery = await run(RecoveryPlanActivities(tools).plan_recovery, RecoveryRequest(user_cluster=namespace))
    return replacement.plan.checks, recovery.plan.checks


async def may_read_namespaces(scratch, worker):
    await grant(scratch, [Right("get", "", "namespaces")])
    await until(lambda: worker.permitted("get", "", "namespaces", None))


async def test_namespace_that_may_not_be_read_may_be_mistyped(harness, worker):
    for (check,) in await checks_of_plans(worker, harness, "milvsu"):
        assert check.evidence.endswith(
            "no access to the namespace milvsu, which may not exist; did you mean milvus?"
        )
        assert check.remedy.startswith("check the name of the namespace")


async def test_namespace_that_does_not_exist_gets_no_advice_about_permissions(harness, scratch, worker):
    await may_read_namespaces(scratch, worker)
    for (check,) in await checks_of_plans(worker, harness, "milvsu"):
        assert check.evidence == "there is no namespace milvsu; did you mean milvus?"
        assert check.remedy == "correct the name of the namespace"


async def test_namespace_that_exists_gets_the_missing_permissions(harness, scratch, worker):
    await may_read_namespaces(scratch, worker)
    activities = PreflightActivities(Toolbox(worker, Settings(), IDENTITY, harness.tools.runs))
    request = ReplacementRequest(user_cluster=scratch.namespace)
    planned = await ActivityEnvironment().run(activities.preflight, request)
    assert any("create pods/exec" in check.evidence for check in planned.plan.checks)

"""The rights that are asked for are those that suffice, and each one that is missing is named."""

import asyncio
from collections.abc import Callable
from datetime import timedelta

import pytest
from temporalio.testing import ActivityEnvironment

from replace_etcd.kubernetes.cluster import AdminCluster
from replace_etcd.kubernetes.objects import Container, Object, PodTemplate, StatefulSet
from replace_etcd.kubernetes.shapes.config_maps import Variables, copy_name, read_config_maps, variables_of
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.steps import StepResult
from replace_etcd.replacement.preflight.attempt import PreflightAttempt
from replace_etcd.replacement.preflight.facts import Manifest
from replace_etcd.replacement.preflight.procedures.runbook import PlannedRunbook
from replace_etcd.replacement.preflight.rights import (
    copy_rights,
    event_rights,
    examine_rights,
    lock_rights,
    log_rights,
    name_rights,
    new_volume_rights,
    rights,
    template_rights,
)
from replace_etcd.replacement.preflight.stateful_set import ExaminedObjects
from replace_etcd.runs.step import step
from replace_etcd.runs.toolbox import Toolbox
from tests.support.activity_harness import IDENTITY, SETTINGS, ActivityHarness
from tests.support.lab.scratch_namespace import ScratchNamespace
from tests.support.rights.limited_worker import grant, worker

__all__ = ["worker"]

pytestmark = pytest.mark.tier("ci")

LEFT_OUT = ("persistentvolumes", "leases", "onpremuserclusters")
IN_ARGUMENTS = FlagPlace(pointer="", original="", existing="")
IN_CONFIG_MAP = FlagPlace(pointer="#key", original="options", existing=copy_name(SETTINGS))


async def checked(
    tools: Toolbox, request: ReplacementRequest, stateful_set: Object, flag: FlagPlace
) -> list[Check]:
    """Check the permissions of the runbook inside an activity."""
    objects = ExaminedObjects(Manifest.of(StatefulSet(stateful_set), SETTINGS), PlannedRunbook(flag=flag))
    checks = []

    @step(start_to_close_timeout=timedelta(minutes=1))
    async def activity() -> StepResult:
        checks.extend(
            await examine_rights(
                PreflightAttempt(tools, request), objects.manifest, objects.procedure, objects.budget.name
            )
        )
        return StepResult()

    await ActivityEnvironment().run(activity)
    return checks


async def until(
    worker: AdminCluster,
    scratch: ScratchNamespace,
    harness: ActivityHarness,
    holds: Callable[[Check], bool],
    warnings: int = 4,
    flag: FlagPlace = IN_ARGUMENTS,
) -> Check:
    """Poll until the authorizer has the new rules, and once more: they may arrive between two requests."""
    tools, heard = Toolbox(worker, SETTINGS, IDENTITY, harness.tools.runs), False
    async with asyncio.timeout(30):
        while True:
            request = ReplacementRequest(user_cluster=scratch.namespace)
            check, *others = await checked(tools, request, {}, flag)
            assert [other.verdict for other in others] == [Verdict.WARN] * len(others)
            if holds(check) and len(others) == warnings:
                if heard:
                    return check
                heard = True
            await asyncio.sleep(0.05)


async def test_each_right_that_is_missing_is_named_and_no_other(
    scratch: ScratchNamespace, worker: AdminCluster, harness: ActivityHarness
) -> None:
    wanted = rights(SETTINGS, scratch.namespace, whole_node=True)
    left_out = [right for right in wanted if right.resource in LEFT_OUT]
    check = await until(worker, scratch, harness, lambda _: True)
    assert check.verdict is Verdict.REFUSE
    assert all(str(right) in check.evidence for right in wanted)

    await grant(scratch, [right for right in wanted if right not in left_out])
    check = await until(worker, scratch, harness, lambda check: check.evidence.count(", ") < 8)
    assert check.verdict is Verdict.REFUSE
    assert check.evidence == f"missing: {', '.join(map(str, left_out))}"

    await grant(scratch, left_out)
    check = await until(worker, scratch, harness, lambda check: check.verdict is Verdict.OK)
    assert check.evidence == f"all {len(wanted)} permissions are granted"

    await grant(
        scratch,
        [
            *event_rights(scratch.namespace),
            *log_rights(scratch.namespace),
            *lock_rights(),
            *template_rights(scratch.namespace),
        ],
    )
    await until(worker, scratch, harness, lambda check: check.verdict is Verdict.OK, warnings=0)


async def test_rights_on_the_config_map_copy_are_needed_if_the_flag_is_in_a_config_map(
    scratch: ScratchNamespace, worker: AdminCluster, harness: ActivityHarness
) -> None:
    await grant(scratch, rights(SETTINGS, scratch.namespace, whole_node=True))
    await until(worker, scratch, harness, lambda check: check.verdict is Verdict.OK)
    wanted = copy_rights(SETTINGS, scratch.namespace)
    while wanted:
        evidence = f"missing: {', '.join(map(str, wanted))}"
        await until(worker, scratch, harness, lambda check: check.evidence == evidence, flag=IN_CONFIG_MAP)  # noqa: B023
        await grant(scratch, [wanted.pop()])
    await until(worker, scratch, harness, lambda check: check.verdict is Verdict.OK, flag=IN_CONFIG_MAP)


async def test_missing_rights_for_optional_features_are_named(
    scratch: ScratchNamespace, worker: AdminCluster, harness: ActivityHarness
) -> None:
    """The worker has none of these rights, and is asked for a new volume of another product's etcd."""
    space = scratch.namespace
    tools = Toolbox(worker, SETTINGS, IDENTITY, harness.tools.runs)
    request = ReplacementRequest(user_cluster=space, new_volume=True)
    another = {"metadata": {"name": "another"}, "spec": {"template": {"spec": {"containers": []}}}}
    needed, *optional = await checked(tools, request, another, IN_ARGUMENTS)
    assert needed.verdict is Verdict.REFUSE
    assert all(str(right) in needed.evidence for right in new_volume_rights(space))
    assert {check.name: check.evidence for check in optional} == {
        f"permissions, for {whom}": f"missing: {', '.join(map(str, wanted))}"
        for whom, wanted in (
            ("people", event_rights(space)),
            ("the diagnosis", log_rights(space)),
            ("node locks", lock_rights()),
            ("checks", template_rights(space)),
            ("names", name_rights(space)),
        )
    }


async def test_with_the_right_the_options_in_a_config_map_are_known(
    scratch: ScratchNamespace, worker: AdminCluster
) -> None:
    """Without the right, the plan only warns that the options were not read."""
    await scratch.create("configmaps", {"metadata": {"name": "options"}, "data": {"ETCD_NAME": "a"}})
    container = {"name": "etcd", "envFrom": [{"configMapRef": {"name": "options"}}]}

    async def variables() -> Variables:
        templates = [PodTemplate({"spec": {"containers": [container]}})]
        found = await read_config_maps(worker, scratch.namespace, templates, "etcd", first_pod="etcd-0")
        return variables_of(Container(container), found)

    assert (await variables()).unread == ["ConfigMap options"]
    await grant(scratch, template_rights(scratch.namespace))
    async with asyncio.timeout(30):
        while True:
            known = await variables()
            if not known.unread:
                break
            await asyncio.sleep(0.05)
    assert set(known.found) == {"ETCD_NAME"}

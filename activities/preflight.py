"""Before anything changes: all checks are made and reported together, and every identity is pinned.

A refusal is data (name, evidence, way out). All refusals are collected before any is shown, so that a person can fix
them in one go (docs/contract.md, Order, 1).
"""

from dataclasses import replace

from temporalio import activity

from replace_etcd.gather import gather
from replace_etcd.models.orders import Preflighted
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.admission import check_admission
from replace_etcd.preflight.etcd import check_etcd, check_silence, check_survivors
from replace_etcd.preflight.new_member import check_new_member
from replace_etcd.preflight.node import check_node
from replace_etcd.preflight.objects import check_admin_cluster, check_objects
from replace_etcd.preflight.plan import TRIES, pins_of, plan_of, run_checks, summary
from replace_etcd.preflight.read_once import read_once
from replace_etcd.preflight.rights import check_rights
from replace_etcd.preflight.rollout import check_rollout
from replace_etcd.preflight.state import (
    Findings,
    PreflightState,
)
from replace_etcd.preflight.utility_image import check_utility_image
from replace_etcd.step import step
from replace_etcd.toolbox import Toolbox


class PreflightActivities:
    """The step that changes nothing: all that it creates is a Pod that tries an image, and it deletes that again."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(attempt=90, total=600, interruptible=True)
    async def preflight(self, request: ReplacementRequest) -> Preflighted:
        """Run every check; the plan has pins only if nothing refuses."""
        findings = Findings()
        info = activity.info()
        state = PreflightState(
            replace(self._tools, cluster=read_once(self._tools.cluster, self._tools.nodes)),
            request,
            findings,
            workflow_id=info.workflow_id or "",
            run_id=info.workflow_run_id or "",
            patient=info.attempt < TRIES,
        )
        await run_checks(state, check_admin_cluster, check_objects, check_etcd)
        if findings.may_go_on:  # the other checks run while the failed member is watched
            others = (check_rights, check_survivors, check_rollout, check_new_member, check_node)
            await gather(run_checks(state, check_silence), run_checks(state, *others))
        else:  # a missing right may be the reason
            await run_checks(state, check_rights)
        pins = None if findings.refused else pins_of(state)
        if pins is not None and not state.joins_only:
            await check_admission(state, pins)
            await check_utility_image(state, pins)
            pins = None if findings.refused else pins
        return Preflighted(plan=plan_of(state, pins), note=summary(findings.checks))

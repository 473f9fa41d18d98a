"""The preflight: runs all checks before any change, and determines the target (the objects to touch, by UID).

A refusal is data: a name, the evidence and a remedy. All refusals are collected before any is shown, so that a person
can fix them together (docs/contract.md, Order, 1).
"""

from dataclasses import replace

from temporalio import activity

from activities import Activities
from replace_etcd.kubernetes.cluster_identity import identify_for_plan
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.plan import Findings
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.steps import PreflightResult
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.reading import read_once
from replace_etcd.preflight.credentials.root_identity import choose_client_endpoint
from replace_etcd.preflight.etcd import check_etcd
from replace_etcd.preflight.members.cause import check_silence
from replace_etcd.preflight.members.old_data import check_old_data
from replace_etcd.preflight.members.survivors import check_survivors
from replace_etcd.preflight.plan import TRIES, plan_of, run_checks, target_of
from replace_etcd.preflight.pods.trials import admit_pods
from replace_etcd.preflight.stages import (
    check_admin_cluster,
    check_new_member,
    check_node,
    check_objects,
    check_rights,
)
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.stateful_set.rollout import check_rollout
from replace_etcd.preflight.trial import (
    delete_left_over_trial,
    name_files_of_full_volume,
    try_image_and_volume,
)
from replace_etcd.runtime.gather import gather
from replace_etcd.step import step


class PreflightActivities(Activities):
    """The preflight step. Its only changes to the cluster are trial Pods, which it deletes again."""

    @step(attempt=90, total=600, interruptible=True, only_reads=True)
    async def preflight(self, request: ReplacementRequest) -> PreflightResult:
        """Run every check, and return the plan. The plan has a target only if no check refuses.

        Idempotent: each attempt first deletes a trial Pod that an earlier attempt has left.
        """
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
        async with state.clean_up:
            await run_checks(state, check_admin_cluster, delete_left_over_trial, check_objects, check_etcd)
            target = None
            if findings.may_go_on:  # the other checks run while the failed member is watched
                _, target = await gather(run_checks(state, check_silence), _check_the_rest(state))
            else:  # a missing permission may be the cause of the refusal
                await run_checks(state, check_rights)
        if findings.refused and state.cause is Cause.VOLUME_FULL:
            await name_files_of_full_volume(state)
        target = None if findings.refused else target
        cluster = await identify_for_plan(self._tools.cluster, self._tools.settings.admin_cluster)
        plan = plan_of(state, target).model_copy(update={"cluster": cluster})
        return PreflightResult(plan=plan, note=findings.summary)


async def _check_the_rest(state: PreflightState) -> ReplacementTarget | None:
    """Run the remaining checks, and return the target; None if a check refuses before the Pods can be tried."""
    await run_checks(state, check_rights, check_survivors, choose_client_endpoint)
    if state.findings.may_go_on:
        await run_checks(state, check_rollout, check_new_member, check_node, check_old_data)
    if state.findings.refused:
        return None
    target = await admit_pods(state, target_of(state))
    if not state.joins_only and not state.findings.refused:
        await try_image_and_volume(state, target)
    return target

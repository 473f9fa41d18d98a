"""The steps of a repair that restart members, and that verify the result."""

from collections.abc import Sequence
from dataclasses import replace

from activities import RecoveryActivities
from replace_etcd.cluster import POD
from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.changes.owners import must_be_paused
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.repair.decision import has_spare_voter
from replace_etcd.errors import NoProgress
from replace_etcd.etcd.client_pod import ClientPod, TrialClient
from replace_etcd.kubernetes.edits.headless_service import publish_all_pods
from replace_etcd.membership.restarts import Look, Restarts, look_at, must_be_as_changed
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.recovery import RecoveryRequest, RecoveryTarget
from replace_etcd.models.recovery_steps import QuorumReached, RecoveryInput, TargetUpdated
from replace_etcd.models.repair_steps import MemberRestartInput, Restarted, RestartInput
from replace_etcd.observation.healers import read_healers
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.observation.value import Observation
from replace_etcd.record.fence import fenced
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.members.examination import plan_addition
from replace_etcd.recovery.repair.plan import repair_in
from replace_etcd.recovery.repair.verdict import uncured_cause, why_writes_fail
from replace_etcd.recovery.target import new_token
from replace_etcd.step import MONTH, step

START_SECONDS = 420.0
"""Longer than the kubelet's longest back-off, and a start."""
READY_SECONDS = 120.0


class RepairRestartActivities(RecoveryActivities):
    """Steps on the members' pods."""

    @step(
        "restart the pods that do not serve",
        attempt=MONTH,
        total=3 * START_SECONDS,
        waits=True,
        interruptible=True,
        reads_data=True,
    )
    async def restart_stuck_members(self, input: RestartInput) -> Restarted:
        """Delete the stale pods whose members are down, or all of them `together`, and wait for those members.

        Raises `NoProgress` if that cures none. Idempotent: only a stale pod is deleted.
        """
        tools, target, repair = self._tools, input.target, repair_in(input.target)
        async with fenced(tools, input) as attempt:
            restarts, look = Restarts(tools, attempt, target), await look_at(tools, target)
            must_be_as_changed(look.stateful_set, input.revision)
            due = (*input.failed, *repair.down)
            stale = {
                pod: uid
                for pod, uid in input.stale.items()
                if input.together or pod in due or not look.runs(pod)
            }
            awaited = [pod for pod in dict.fromkeys([*input.failed, *stale]) if pod not in repair.down]
            if target.voters - len(repair.down) <= target.voters // 2:  # none of them can serve yet
                awaited = []
            async with restarts.guarding(input.revision):
                look = await restarts.restart(look, stale, awaited, START_SECONDS, together=input.together)
            restarts.refusals.raise_if_lasting()
            departed = [pod for pod in target.member_pods if look.has_left(pod) and pod not in repair.down]
            uncured = [pod for pod in awaited if not (look.serves(pod) or pod in departed)]
            if uncured:
                await self._must_have_helped(target, look, uncured, input.failed)
        may_go_on = not uncured and has_spare_voter(
            target.voters, [pod for pod in repair.down if not look.serves(pod)]
        )
        serving = [pod for pod in look.still_has(input.stale) if may_go_on and pod not in repair.down]
        pods = [pod for pod in stale if pod not in look.still_has(stale)]
        return Restarted(
            pods=pods,
            served=[*filter(look.serves, pods)],
            departed=departed,
            serving=serving,
            note=", ".join(pods) or "there is none",
            typed_is_idle=not pods,
        )

    @step(
        "restart {pod}",
        attempt=MONTH,
        total=3 * START_SECONDS,
        waits=True,
        interruptible=True,
        reads_data=True,
    )
    async def restart_member(self, input: MemberRestartInput) -> Restarted:
        """Delete one pod behind the guard, and wait until its member serves.

        Idempotent: only a stale pod is deleted.
        """
        tools, target, pod = self._tools, input.target, input.pod
        async with fenced(tools, input) as attempt:
            restarts = Restarts(tools, attempt, target)
            await self._must_still_be_paused(target, pod, input.stale[pod])
            await publish_all_pods(tools, attempt, target)
            look = await restarts.restart_serving(pod, input.stale[pod], input.revision, START_SECONDS)
            restarts.refusals.raise_if_lasting()
            if not (look.serves(pod) or look.has_left(pod)):
                raise NoProgress(
                    _with_diagnosis(f"{pod} has not come back", assess(await self._observe(target)))
                )
        served, departed = ([pod], []) if look.serves(pod) else ([], [pod])
        return Restarted(pods=[pod], served=served, departed=departed, note=pod)

    @step("plan the addition of the members that have left", attempt=120, total=300, only_reads=True)
    async def plan_return_of_members(self, input: RecoveryInput) -> TargetUpdated:
        """Give the target the addition for the members that their hooks have removed, with a directory of its own."""
        target = input.target
        request = RecoveryRequest(user_cluster=target.user_cluster)
        addition = await plan_addition(self._tools, await self._observe(target), request)
        token = new_token(input.fence.first_run_id)
        note = ", ".join(addition.departed) if addition else "every pod has its member"
        return TargetUpdated(
            target=target.model_copy(update={"addition": addition, "token": token}), note=note
        )

    @step("verify the repair", attempt=MONTH, total=3 * START_SECONDS, waits=True, reads_data=True)
    async def verify_repair(self, input: RecoveryInput) -> QuorumReached:
        """Wait until the serving members are Ready, and diagnose etcd. No key is changed."""
        tools, target = self._tools, input.target
        async with fenced(tools, input, changes=False) as attempt:
            await Restarts(tools, attempt, target).until_ready(READY_SECONDS)
            observed = await self._observe(target)
        diagnosis, repair = assess(observed), repair_in(target)
        write_error = await why_writes_fail(self._survivors, target, observed) if repair.space else ""
        return QuorumReached(
            diagnosis=diagnosis,
            uncured=uncured_cause(repair, diagnosis, observed.pods, write_error=write_error),
            members=observed.majority.members or [],
            note=diagnosis.summary,
        )

    async def _must_still_be_paused(self, target: RecoveryTarget, pod: str, uid: str) -> None:
        """A resumed healer may back off for minutes. A pod that is deleted already has to come back first."""
        if not target.healers:
            return
        cluster = self._tools.cluster
        found = await cluster.get(POD, pod, target.user_cluster)
        if found and found.uid == uid and not found.is_terminating:
            healers = await read_healers(self._tools, await read_stateful_set(self._tools, target))
            must_be_paused(healers, is_stated=True)

    async def _must_have_helped(
        self, target: RecoveryTarget, look: Look, uncured: Sequence[str], failed: Sequence[str]
    ) -> None:
        """The change has helped if a failed member serves, or if only data is left that a restart cannot cure."""
        observed = await self._observe(target)
        findings = incident_of(observed).findings
        cures = {each.cause.cure for each in findings.values() if each.is_own_cause}
        has_broken = any(pod not in failed and Cure.REPLACE not in cures for pod in uncured)
        if has_broken or not (any(map(look.serves, failed)) or cures == {Cure.REPLACE}):
            cause = f"the restart has not helped {enumerated(uncured)}"
            raise NoProgress(_with_diagnosis(cause, assess(observed)))

    async def _observe(self, target: RecoveryTarget) -> Observation:
        async def as_root(_: Observation) -> TrialClient:
            return await ClientPod(self._tools).started(target)

        objects = await self._objects(target)
        return await observe(self._tools, objects, as_root=as_root if target.client_secret else None)

    async def _objects(self, target: RecoveryTarget) -> Observation:
        objects = await read_objects(self._tools, await read_stateful_set(self._tools, target))
        return replace(objects, etcdctl=target.etcdctl)


def _with_diagnosis(cause: str, diagnosis: EtcdDiagnosis) -> Failure:
    return Failure(cause=cause, findings=[diagnosis.summary])

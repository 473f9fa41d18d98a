"""The first step of a recovery: checks what Kubernetes and the members show, and changes nothing."""

from dataclasses import replace
from datetime import UTC, datetime

from temporalio import activity

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.kubernetes.cluster_identity import identify_for_plan
from replace_etcd.kubernetes.edits.scale import size_of
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.etcd_diagnosis import Problem
from replace_etcd.models.phase import IRREVERSIBLE, Phase
from replace_etcd.models.plan import Findings, Plan, Resume
from replace_etcd.models.record import Record
from replace_etcd.models.recovery import Action, RecoveryRequest, RecoveryTarget
from replace_etcd.models.steps import PreflightResult
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.lookup import find_stateful_set
from replace_etcd.observation.observe import BRIEFLY, observe, read_objects
from replace_etcd.observation.replica import with_unused_volumes
from replace_etcd.record.node_holders import read_record
from replace_etcd.recovery import for_recovery
from replace_etcd.recovery.addition import plan_addition
from replace_etcd.recovery.findings import UNDO_LOSES, check_next_action, differs_from
from replace_etcd.recovery.target import plan_target
from replace_etcd.step import step
from replace_etcd.temporal.runs import Chain
from replace_etcd.toolbox import Toolbox

LIMITS = replace(BRIEFLY, slow_answer=0.0, election=4.0)


class RecoveryPlanActivities:
    """The step that plans a recovery."""

    def __init__(self, tools: Toolbox) -> None:
        self._replacement_record = tools.settings.record
        self._tools = for_recovery(tools)

    @step(attempt=120, total=300, interruptible=True, only_reads=True)
    async def plan_recovery(self, request: RecoveryRequest) -> PreflightResult:
        """Return a plan whose data is not examined yet, or the plan of an unfinished recovery. It only reads."""
        findings = Findings()
        plan = await self._unfinished(request, findings)
        if plan is None and not findings.refused:
            plan = await self._plan(request, findings)
        cluster = await identify_for_plan(self._tools.cluster, self._tools.settings.admin_cluster)
        plan = (plan or _plan()).model_copy(update={"checks": findings.checks, "cluster": cluster})
        return PreflightResult(plan=plan, note=findings.summary)

    async def _plan(self, request: RecoveryRequest, findings: Findings) -> Plan | None:
        tools, namespace = self._tools, request.user_cluster
        found = await find_stateful_set(tools, namespace, named=request.stateful_set, replica=request.source)
        if found.stateful_set is None:
            findings.refuse("StatefulSet", found.why_not, found.way_out)
            return None
        size = await self._size_of(found.stateful_set)
        if not size:
            findings.refuse(
                "StatefulSet", "it is scaled to 0, and has no claims", "scale it to its former size"
            )
            return None
        is_replacing = await self._check_replacement(namespace, findings)
        at_full_size = found.stateful_set | {"spec": found.stateful_set["spec"] | {"replicas": size}}
        observed = await observe(tools, await read_objects(tools, at_full_size), LIMITS)
        diagnosis = assess(observed)
        # An unfinished replacement adds its own member, unless too few voters are left for it.
        may_add = not is_replacing or diagnosis.problem is Problem.MEMBERS_LEFT
        addition = await plan_addition(tools, observed, request) if may_add else None
        await self._check_settings(findings, restores=request.action is Action.RESTORE and not addition)
        check_next_action(findings, request, observed, diagnosis)
        run_id = activity.info().workflow_run_id or ""
        target = None if findings.refused else await plan_target(tools, observed, findings, request, run_id)
        if target and addition and all(isinstance(each.volume, Claim) for each in target.members):
            target = target.model_copy(update={"addition": addition})
        if target and request.action is not Action.RESTORE:
            _check_mountable(findings, target)
        if target and request.source and request.source not in [member.pod for member in target.members]:
            findings.refuse(
                "source", f"{target.stateful_set} has no pod {request.source}", "name one of its pods"
            )
        return _plan(diagnosis=diagnosis, recovery=None if findings.refused else target)

    async def _size_of(self, stateful_set: Object) -> int:
        """The number of members. If somebody has scaled the StatefulSet to 0, its claims show that number."""
        if size := size_of(stateful_set):
            return size
        objects = await read_objects(self._tools, stateful_set)
        return len((await with_unused_volumes(self._tools.cluster, objects)).former)

    async def _state_of(self, record: Record) -> Chain:
        """Temporal allows one open run for each workflow ID, so a record with this run's ID is of a closed run."""
        here, info = self._tools.temporal, activity.info()
        is_earlier_run = record.belongs_to(
            here.cluster_id, here.namespace, info.workflow_id or "", record.first_run_id
        )
        return Chain.CLOSED if record.outcome or is_earlier_run else await self._tools.runs.state_of(record)

    async def _unfinished(self, request: RecoveryRequest, findings: Findings) -> Plan | None:
        name, record = "no other recovery", await read_record(self._tools, request.user_cluster)
        if record is None or record.recovery is None:
            findings.ok(name, "no recovery has a record in this namespace")
            return None
        chain, holder = await self._state_of(record), f" of {record.held_by}" if record.held_by else ""
        evidence = f"{record.workflow_id}{holder} is in phase {record.phase.value}"
        runs = [*record.previous_run_ids, record.first_run_id]
        if chain is Chain.UNKNOWN and not request.take_over:
            findings.refuse(
                name, f"{evidence}; its Temporal cannot be asked", "if that run is gone, add --take-over WHY"
            )
        elif chain not in (Chain.CLOSED, Chain.UNKNOWN):
            findings.refuse(
                name,
                evidence,
                WayOut(sentence="follow it", commands=[f"replace-etcd watch {record.workflow_id}"]),
            )
        elif _undoes_a_finished_switch(record, request):
            findings.warn(
                name, f"{evidence}, and has ended after its switch; this run returns to the old data"
            )
            findings.warn("lost writes", UNDO_LOSES)
            resume = Resume(step=Phase.SWITCHING, why=record.reason, previous_run_ids=runs)
            undo = record.recovery.without_lost_nodes().model_copy(update={"action": Action.UNDO})
            return _plan(recovery=undo, resume=resume)
        elif record.furthest in IRREVERSIBLE and differs_from(record.recovery, request):
            option = (
                "--undo"
                if record.recovery.action is Action.UNDO
                else "no option for the action or the source"
            )
            findings.refuse(
                name,
                f"{evidence}, and has begun to switch the volumes to other data than this request asks for",
                f"finish that switch first: start again with {option}",
            )
        else:
            findings.warn(name, f"{evidence}, and has ended unfinished; this run continues it")
            resume = Resume(step=record.furthest, why=record.reason, previous_run_ids=runs)
            return _plan(recovery=record.recovery, resume=resume)
        return None

    async def _check_replacement(self, namespace: str, findings: Findings) -> bool:
        """Return whether a replacement is unfinished. Unless it holds, it could wipe a volume, or change members."""
        name = "no running replacement"
        record = await read_record(self._tools, namespace, self._replacement_record)
        if record is None:
            findings.ok(name, "no replacement has a record in this namespace")
            return False
        evidence = (
            f"the replacement of {record.replica} ({record.workflow_id}) is in phase {record.phase.value}"
        )
        if record.phase is Phase.HELD or await self._state_of(record) is not Chain.RUNNING:
            findings.warn(name, evidence, "do not continue that replacement before the recovery has ended")
        else:
            stop = f"temporal workflow terminate --workflow-id {record.workflow_id}"
            findings.refuse(
                name, evidence, WayOut(sentence="wait until it holds, or end it", commands=[stop])
            )
        return True

    async def _check_settings(self, findings: Findings, *, restores: bool) -> None:
        if stopped := await stop_reason(self._tools):
            findings.warn("fleet-wide stop", f"{stopped}; it does not apply to a recovery")
        if restores and self._tools.settings.snapshot_dir is None:
            evidence = (
                "REPLACE_ETCD_SNAPSHOT_DIR is not set, so the worker cannot keep a snapshot of the source"
            )
            findings.refuse("snapshot directory", evidence, "set it for the worker, or use --local")


def _undoes_a_finished_switch(record: Record, request: RecoveryRequest) -> bool:
    """Whether `--undo` follows a restore that has switched every volume, and has then failed or was interrupted."""
    is_switched = record.furthest in IRREVERSIBLE and record.furthest is not Phase.SWITCHING
    is_restore = record.recovery is not None and record.recovery.action is Action.RESTORE
    return request.action is Action.UNDO and is_restore and is_switched


def _plan(**fields: object) -> Plan:
    return Plan.model_validate({"checks": [], "actions": [], "made_at": datetime.now(UTC), **fields})


def _check_mountable(findings: Findings, target: RecoveryTarget) -> None:
    if pods := [each.pod for each in target.members if each.needs_volume or each.is_exclusive]:
        way_out = "bring a lost node back; a ReadWriteOncePod claim can be mounted once its pod is gone"
        findings.refuse("volumes", f"the volume of {', '.join(pods)} cannot be mounted", way_out)

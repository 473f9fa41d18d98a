"""The steps of a recovery on the etcd cluster as a whole: plan, observe the members again, and verify the result.

The members are observed again after a hold or an interruption, because the target has only what the plan has seen. The
recovered cluster is verified before its clients are started.
"""

import asyncio
import time
from dataclasses import replace
from datetime import UTC, datetime

from temporalio import activity

from activities import RecoveryActivities
from replace_etcd.cluster import CLAIM, POD, STATEFUL_SET, VOLUME, Object
from replace_etcd.diagnosis.etcd_log import logged_cluster_ids
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.membership import former_size, is_scaled_back_by_recovery
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.errors import NoProgress, NotYet, PreconditionFailed
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.etcd.health import ClusterHealth, read_statuses, with_comparison
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.edits.scale import size_of, with_size
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.plan_maker import as_made_by
from replace_etcd.kubernetes.pods.gated_pod import containers_with_snapshot
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH
from replace_etcd.membership.planned_repair import with_planned_repair
from replace_etcd.membership.planned_stops import check_successors
from replace_etcd.membership.refusals import Refusals
from replace_etcd.models.commands import OtherProgram, ours
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import counted
from replace_etcd.models.phase import IRREVERSIBLE, Phase
from replace_etcd.models.plan import (
    Check,
    Impact,
    Judged,
    Plan,
    Resume,
    any_refusal,
    of_every_procedure,
    summary_of,
)
from replace_etcd.models.record import Record
from replace_etcd.models.recovery import (
    Action,
    LostNode,
    RecoveryMember,
    RecoveryRequest,
    RecoveryTarget,
)
from replace_etcd.models.recovery_steps import MembersObserved, RecoveryInput, Verified
from replace_etcd.models.repair import Repair
from replace_etcd.models.steps import PreflightResult
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.access import try_other_accesses
from replace_etcd.observation.lookup import find_stateful_set
from replace_etcd.observation.observe import BRIEFLY, observe, read_objects
from replace_etcd.observation.reading import if_permitted
from replace_etcd.observation.replica import TAIL_LINES, visible_nodes, with_unused_volumes
from replace_etcd.observation.value import Observation
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.node_holders import read_record
from replace_etcd.record.unfinished_replacement import with_unfinished_replacement
from replace_etcd.recovery import for_recovery
from replace_etcd.recovery.answers import ANSWER_SECONDS, ask_running_members, read_stateful_set, with_quorum
from replace_etcd.recovery.choice.findings import (
    UNDO_LOSES,
    check_snapshot_directory,
    differs_from,
)
from replace_etcd.recovery.choice.ranking import certain_revision
from replace_etcd.recovery.etcd_files import identity
from replace_etcd.recovery.members import (
    WITHOUT_VOLUME,
    can_move,
    lost_node_of,
    on_lost_node,
)
from replace_etcd.recovery.planned_template import with_planned_template
from replace_etcd.recovery.procedures.addition import plan_addition
from replace_etcd.recovery.procedures.repair import (
    asks_for_the_least,
    check_repair,
    with_login_of_root,
)
from replace_etcd.recovery.procedures.selection import (
    Choice,
    choose,
    may_add_members,
    options_of,
    undo_of_unfinished,
    with_choice,
)
from replace_etcd.recovery.target import plan_target
from replace_etcd.recovery.volumes.pod import is_over, recovery_pod_name
from replace_etcd.runs.situations import way_to_diagnose, way_to_fetch_snapshot
from replace_etcd.runtime.gather import gather
from replace_etcd.step import MONTH, report_progress, step
from replace_etcd.temporal.runs import Chain
from replace_etcd.toolbox import Toolbox

LIMITS = replace(BRIEFLY, slow_answer=0.0, election=4.0)
START_SECONDS = 300.0
PAUSE_SECONDS = 0.5
KEY = "/replace-etcd/recovery"


class RecoveryPlanActivities:
    """The step that plans a recovery."""

    def __init__(self, tools: Toolbox) -> None:
        self._replacement_record = tools.settings.record
        self._tools = for_recovery(tools)

    @step(attempt=MONTH, total=300, interruptible=True, only_reads=True, reads_data=True)
    async def plan_recovery(self, request: RecoveryRequest) -> PreflightResult:
        """Return a plan whose data is not examined yet, or the plan of an unfinished recovery. It only reads."""
        plan, checks = await self.check_unfinished(request)
        if plan is None and not any_refusal(checks):
            plan, of_plan = await self.plan_from_objects(request)
            checks = [*checks, *of_plan]
        plan = (plan or _plan()).model_copy(update={"checks": checks})
        return PreflightResult(
            plan=await as_made_by(self._tools, plan),
            run_id=activity.info().workflow_run_id or "",
            note=summary_of(of_every_procedure(checks)),
        )

    async def plan_from_objects(self, request: RecoveryRequest) -> Judged[Plan | None]:
        """Observe etcd and choose a procedure, whether or not a recovery has a record."""
        tools, namespace = self._tools, request.user_cluster
        found = await find_stateful_set(
            tools, namespace, named=request.stateful_set, replica=request.source_pod
        )
        if found.stateful_set is None:
            return Judged(None, [Check.refuse("StatefulSet", found.why_not, found.way_out)])
        size = await self._size_of(found.stateful_set)
        if not size:
            evidence = "it is scaled to 0, and has no claims"
            return Judged(None, [Check.refuse("StatefulSet", evidence, "scale it to its former size")])
        is_replacing, checks = await self.check_replacement(namespace)
        observed = await observe(
            tools, await read_objects(tools, with_size(found.stateful_set, size)), LIMITS
        )
        if is_scaled_back_by_recovery(observed) and asks_for_the_least(request):
            as_before = with_size(found.stateful_set, former_size(observed))
            observed = await observe(tools, await read_objects(tools, as_before), LIMITS)
        observed = await with_unfinished_replacement(tools, observed)
        own_pods = observed.without_learner_pods()
        diagnosis = assess(observed)
        options = options_of(observed, diagnosis, request, tools.settings)
        if not options.repair and may_add_members(own_pods, diagnosis, is_replacing=is_replacing):
            options = replace(options, addition=await plan_addition(tools, observed, request))
        choice = choose(options)
        if choice.repair:
            return await self._plan_repair(observed, diagnosis, choice.repair, request, checks)
        return await self._plan_choice(own_pods, diagnosis, choice, request, checks)

    async def _plan_choice(
        self,
        observed: Observation,
        diagnosis: EtcdDiagnosis,
        choice: Choice,
        request: RecoveryRequest,
        checks: list[Check],
    ) -> Judged[Plan | None]:
        checks = [*checks, *choice.checks, *await self._check_settings()]
        if _is_refused(checks):
            return Judged(_plan(diagnosis=diagnosis), checks)
        run_id = activity.info().workflow_run_id or ""
        target, of_target = await plan_target(self._tools, observed, request, run_id)
        checks += of_target
        if _is_refused(checks):
            checks += choice.postponed
        if target:
            target, of_template = with_planned_template(with_choice(target, choice), observed)
            checks += of_template
        if target and request.action is not Action.RESTORE:
            checks += _check_mountable(target)
        if target and request.source and request.source_pod not in [member.pod for member in target.members]:
            evidence = f"{target.stateful_set} has no pod {request.source_pod}"
            checks.append(Check.refuse("source", evidence, "name one of its pods"))
        if target and not _is_refused(checks):
            checks += await check_successors(self._tools, target, has_quorum=observed.has_majority)
        return Judged(_plan(diagnosis=diagnosis, recovery=None if _is_refused(checks) else target), checks)

    async def _plan_repair(
        self,
        observed: Observation,
        diagnosis: EtcdDiagnosis,
        repair: Repair,
        request: RecoveryRequest,
        checks: list[Check],
    ) -> Judged[Plan | None]:
        run_id = activity.info().workflow_run_id or ""
        target, of_target = await plan_target(self._tools, observed, request, run_id, is_repair=True)
        checks = [*checks, *of_target, *await check_repair(self._tools, observed, repair)]
        if target:
            target, of_trials = await with_planned_repair(self._tools, observed, target, repair)
            checks += of_trials
        # etcd may give its status without a login, but neither a snapshot nor a compaction.
        if target and repair.space and not (observed.etcdctl and observed.etcdctl.logs_in_as_root):
            target = with_login_of_root(target, observed, self._tools.settings)
        if target and repair.service:
            target = target.model_copy(update={"service_to_widen": ""})
        if target and not _is_refused(checks):
            checks += await check_successors(self._tools, target)
        return Judged(_plan(diagnosis=diagnosis, recovery=None if _is_refused(checks) else target), checks)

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

    async def check_unfinished(self, request: RecoveryRequest) -> Judged[Plan | None]:
        """Check the record of another recovery; return its plan if this run continues that recovery."""
        name = "no other recovery"
        record = await read_record(self._tools, request.user_cluster)
        if record is None or record.recovery is None:
            return Judged(None, [Check.ok(name, "no recovery has a record in this namespace")])
        chain, holder = await self._state_of(record), f" of {record.held_by}" if record.held_by else ""
        evidence = f"{record.workflow_id}{holder} is in phase {record.phase.value}"
        runs = [*record.previous_run_ids, record.first_run_id]
        if chain is Chain.UNKNOWN and not request.take_over:
            way_out = "if that run is gone, add --take-over WHY"
            return Judged(None, [Check.refuse(name, f"{evidence}; its Temporal cannot be asked", way_out)])
        if chain not in (Chain.CLOSED, Chain.UNKNOWN):
            follow = WayOut.of("follow it", ours("watch", record.workflow_id))
            return Judged(None, [Check.refuse(name, evidence, follow)])
        if undo := undo_of_unfinished(record.recovery, record.furthest, request):
            ended = f"{evidence}, and has ended after its switch; this run returns to the old data"
            warnings = [Check.warn(name, ended), Check.warn("lost writes", UNDO_LOSES)]
            resume = Resume(step=Phase.SWITCHING, why=record.reason, previous_run_ids=runs)
            return Judged(_plan(recovery=undo, resume=resume), warnings)
        if record.furthest in IRREVERSIBLE and differs_from(record.recovery, request):
            is_undo = record.recovery.action is Action.UNDO
            option = "--undo" if is_undo else "no option for the action or the source"
            evidence += ", and has begun to switch the volumes to other data than this request asks for"
            return Judged(
                None, [Check.refuse(name, evidence, f"finish that switch first: start again with {option}")]
            )
        warning = Check.warn(name, f"{evidence}, and has ended unfinished; this run continues it")
        resume = Resume(step=record.furthest, why=record.reason, previous_run_ids=runs)
        return Judged(_plan(recovery=record.recovery, resume=resume), [warning])

    async def check_replacement(self, namespace: str) -> Judged[bool]:
        """Return whether a replacement is unfinished. Unless it holds, it could wipe a volume, or change members."""
        name = "no running replacement"
        record = await read_record(self._tools, namespace, self._replacement_record)
        if record is None:
            return Judged(False, [Check.ok(name, "no replacement has a record in this namespace")])
        evidence = (
            f"the replacement of {record.replica} ({record.workflow_id}) is in phase {record.phase.value}"
        )
        if record.phase is Phase.HELD or await self._state_of(record) is not Chain.RUNNING:
            advice = "do not continue that replacement before the recovery has ended"
            of_snapshot = await self._warn_of_snapshot(namespace, record.replica)
            return Judged(True, [Check.warn(name, evidence, advice), *of_snapshot])
        stop = OtherProgram(words=["temporal", "workflow", "terminate", "--workflow-id", record.workflow_id])
        way_out = WayOut.of("wait until it holds, or end it", stop)
        return Judged(True, [Check.refuse(name, evidence, way_out)])

    async def _warn_of_snapshot(self, namespace: str, replica: str) -> list[Check]:
        """A restore deletes the learner Pod, whose snapshot may be all that is left of the survivors' data."""
        name = learner_pod_name(replica)
        pod = await self._tools.cluster.get(POD, name, namespace)
        if pod is None or not (containers := containers_with_snapshot(pod)):
            return []
        evidence = f"a restore deletes pod {name}, which may have the only snapshot from before the removal"
        way_out = way_to_fetch_snapshot(namespace, name, containers, f"{SCRATCH}/*.db")
        return Impact.STOPS_ALL.concerns(Check.warn("snapshot of the replacement", evidence, way_out))

    async def _check_settings(self) -> list[Check]:
        checks = []
        if stopped := await stop_reason(self._tools):
            checks.append(Check.warn("fleet-wide stop", f"{stopped}; it does not apply to a recovery"))
        return [*checks, *check_snapshot_directory(self._tools.settings)]


def _is_refused(checks: list[Check]) -> bool:
    """The workflow applies the other checks, because an examination may still select another procedure."""
    return any_refusal(of_every_procedure(checks))


def _plan(**fields: object) -> Plan:
    return Plan.model_validate({"checks": [], "actions": [], "made_at": datetime.now(UTC), **fields})


def _check_mountable(target: RecoveryTarget) -> list[Check]:
    if pods := [each.pod for each in target.members if each.needs_volume or each.is_exclusive]:
        way_out = "bring a lost node back; a ReadWriteOncePod claim can be mounted once its pod is gone"
        return [Check.refuse("volumes", f"the volume of {', '.join(pods)} cannot be mounted", way_out)]
    return []


class RecoveryMemberActivities(RecoveryActivities):
    """The step that observes the members."""

    @step("check the members' nodes and claims", attempt=120, total=400, only_reads=True)
    async def observe_members(self, input: RecoveryInput) -> MembersObserved:
        """Find the members without their node or volume; after the switch, also those that do not serve."""
        target = input.target.model_copy(update={"stateful_set_uid": await self._uid_of_etcd(input.target)})
        nodes = await visible_nodes(self._tools.cluster)
        by_name = {each["metadata"]["name"]: each for each in nodes or [] if node_is_ready(each)}
        ready = None if nodes is None else by_name
        changed = await gather(*(self._changed(target, each, ready) for each in target.members))
        found = MembersObserved(stateful_set_uid=target.stateful_set_uid, members=[*filter(None, changed)])
        if target.action is Action.RESTORE and input.fence.phase is not Phase.SWITCHING:
            found = found.model_copy(update={"failed": await self._failed(target, found, input.fence.phase)})
        return found.model_copy(update={"note": f"lost volumes: {', '.join(found.lost) or 'none'}"})

    async def _uid_of_etcd(self, target: RecoveryTarget) -> str:
        """A StatefulSet that was created again is the same etcd if its pods have the same container and claims."""
        name = target.stateful_set
        found = await self._tools.cluster.get(STATEFUL_SET, name, target.user_cluster)
        if found is None:
            raise PreconditionFailed(
                f"somebody has deleted StatefulSet {name}", remedies=[WayOut.of("create it again")]
            )
        for member in target.members:
            spec = new_pod(found, member.pod)["spec"]
            volumes = spec.get("volumes") or []
            claims = [each.get("persistentVolumeClaim", {}).get("claimName") for each in volumes]
            has_claim = not isinstance(member.volume, Claim) or member.volume.name in claims
            if not has_claim or all(each["name"] != target.container for each in spec["containers"]):
                raise PreconditionFailed(
                    f"StatefulSet {name} no longer runs container {target.container} on {member.volume}",
                    remedies=[WayOut.of("create it again from its former manifest")],
                )
        return str(found["metadata"]["uid"])

    async def _changed(
        self, target: RecoveryTarget, member: RecoveryMember, ready: dict[str, Object] | None
    ) -> RecoveryMember | None:
        """Return the member as it is now; None if its volume can be used as the target says."""
        cluster, namespace = self._tools.cluster, target.user_cluster
        pod = await cluster.get(POD, member.pod, namespace)
        mounting = await cluster.get(POD, recovery_pod_name(member, self._tools.settings), namespace)
        nodes = [member.node, *(each["spec"].get("nodeName") for each in (pod, mounting) if each)]
        lost = next(
            (LostNode(name=name) for name in nodes if name and ready is not None and name not in ready), None
        )
        update = dict[str, object]()
        if isinstance(member.volume, Claim):
            lost, update = await self._of_claim(namespace, member, lost, ready)
        elif not member.volume.outlives_pod and (not pod or is_over(pod)):
            update = WITHOUT_VOLUME
        if lost:
            return (await on_lost_node(cluster, member, lost)).model_copy(update=update)
        return member.model_copy(update=update) if update else None

    async def _of_claim(
        self, namespace: str, member: RecoveryMember, lost: LostNode | None, ready: dict[str, Object] | None
    ) -> tuple[LostNode | None, Object]:
        """Return the member's lost node, if it has one, and the fields that its claim changes."""
        claim = await self._tools.cluster.get(CLAIM, str(member.volume), namespace)
        if claim is None:
            return lost, WITHOUT_VOLUME
        if ready is None:
            return None, {}
        name = claim["spec"].get("volumeName", "")
        volume = await self._tools.cluster.get(VOLUME, name) if name else None
        places = [node for node in ready if volume and volume_fits(volume, ready[node])]
        if volume and not places:
            lost = lost or lost_node_of(volume, claim)
        if lost and places and volume and can_move(volume):
            return lost, {"needs_volume": False}
        if lost or "deletionTimestamp" in claim["metadata"]:
            return lost, WITHOUT_VOLUME | {"claim_uid": claim["metadata"]["uid"], "volume_to_keep": name}
        return None, {"node": ""} if member.node and member.node not in places else {}

    async def _failed(self, target: RecoveryTarget, found: MembersObserved, phase: Phase) -> list[str]:
        needed, lost = quorum(len(target.members)), ", ".join(found.lost)
        if len(target.members) - len(found.lost) < needed:
            record = self._tools.settings.record
            remedy = WayOut.of(
                f"if they cannot come back, resolve abandon, delete ConfigMap {record}, and recover again"
            )
            raise PreconditionFailed(
                f"the restored cluster has no quorum without the lost volumes of {lost}", remedies=[remedy]
            )
        if phase is not Phase.VERIFYING:
            return []
        now = target.without_lost_nodes().with_members(found.members)
        statuses = await ask_running_members(self._tools, now)
        restored = {identity.member_id(target, member) for member in target.members}
        serving = with_quorum({pod: each for pod, each in statuses.items() if each.member_id in restored})
        if len(serving) >= needed:
            return [member.pod for member in target.members if member.pod not in serving]
        if lost:
            raise NotYet(
                f"besides {lost}, only {len(serving)} of the {needed} needed members follow a leader"
            )
        return []


class RecoveryVerificationActivities(RecoveryActivities):
    """The step that verifies a recovery."""

    @step("verify the recovered cluster", attempt=MONTH, total=3 * START_SECONDS, waits=True, reads_data=True)
    async def verify_recovery(self, input: RecoveryInput) -> Verified:
        """Check members, cluster ID, hashes, alarms and one write. Idempotent: the key is deleted again."""
        async with fenced(self._tools, input) as attempt:
            target, health = await self._until_all_follow_one_leader(input.target)
            if health.denied:
                return await self._by_logs(target, health)
            first, pods = target.members[0].pod, list(health.statuses)
            _must_be_the_new_cluster(target, health)
            members = await self._survivors.agreed_members(target, pods)
            if {each.id for each in members} != {status.member_id for status in health.statuses.values()}:
                raise NoProgress(
                    f"the member list has other members than the pods: {', '.join(m.name or m.id for m in members)}"
                )
            note = f"{counted(len(members), 'voter')} of cluster {identity.cluster_id(target)}"
            if denial := await self._write(attempt, target, first):
                left = "hashes, alarms and a write were not verified, because etcd denies them to the pods"
                return Verified.of(Failure(cause=left, said=denial), members=members, note=note)
            health = await with_comparison(self._survivors, target, health)
            if health.difference:
                raise NoProgress(health.difference)
            if alarms := await self._survivors.alarms_by(target, first):
                raise NoProgress(
                    f"etcd has raised {', '.join(map(str, alarms))}",
                    remedies=[way_to_diagnose(target.user_cluster)],
                )
        return Verified(members=members, note=f"{note}, {health.comparison}, no alarm, one write")

    async def _until_all_follow_one_leader(
        self, target: RecoveryTarget
    ) -> tuple[RecoveryTarget, ClusterHealth]:
        """Return the target with the `etcdctl` options that work, which no member could confirm before."""
        refusals = Refusals()
        deadline = time.monotonic() + START_SECONDS + self._tools.seconds_to_read(target.user_cluster)
        while True:
            objects = await read_objects(self._tools, await read_stateful_set(self._tools, target))
            objects = replace(objects, etcdctl=target.etcdctl)
            running = [member.name for member in objects.members if member.is_running]
            if len(running) == len(target.members):
                health = await read_statuses(self._survivors, target, running, seconds=ANSWER_SECONDS)
                asked = await try_other_accesses(self._tools, objects.with_answers(health), ANSWER_SECONDS)
                target = target.model_copy(update={"etcdctl": asked.etcdctl})
                # A member opens its client port only when it has seen a leader, so a denial proves a quorum, too.
                have_answered = len(asked.statuses) + len(asked.health.denied) == len(running)
                if have_answered and (asked.health.leader or asked.health.denied):
                    return target, asked.health
            await refusals.observe(self._tools, objects.stateful_set, objects.pods, target.member_pods)
            refusals.raise_if_lasting()
            if time.monotonic() > deadline:
                raise NoProgress(why_no_leader(diagnose(await observe(self._tools, objects))))
            report_progress(
                f"{len(running)} of {len(target.members)} members run; waiting until all follow one leader"
            )
            await asyncio.sleep(PAUSE_SECONDS)

    async def _by_logs(self, target: RecoveryTarget, health: ClusterHealth) -> Verified:
        """Verify what can be verified of members that deny even their status, as in an image without a shell."""
        restored = identity.cluster_id(target)
        for member in target.members:
            read = self._tools.cluster.read_log(
                target.user_cluster, member.pod, target.container, lines=TAIL_LINES
            )
            if others := logged_cluster_ids(await if_permitted(read) or "") - {restored}:
                raise NoProgress(
                    f"{member.pod} logs that it is in cluster {others.pop()}, not in the restored cluster"
                )
        left = "the member list, hashes, alarms and a write were not verified, because etcd denies them to the pods"
        note = f"every member serves clients, and none logs another cluster than {restored}"
        return Verified.of(
            Failure(cause=left, said=next(iter(health.denied.values()))), members=[], note=note
        )

    async def _write(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> str:
        """Write a key and delete it; return etcd's words if it denies that."""
        for words in (["put", KEY, target.token], ["del", KEY]):
            await attempt.check_before_change()
            answer = await self._survivors.run(target, pod, words)
            attempt.settled()
            if answer.exit_code and (denial := denial_in(answer.stderr)):
                return denial
            if "database space exceeded" in answer.stderr:
                raise NoProgress(
                    "the data exceeds etcd's quota", remedies=[way_to_diagnose(target.user_cluster)]
                )
            output_of(f"etcdctl {words[0]}", answer)
        return ""


def why_no_leader(diagnosis: EtcdDiagnosis) -> Failure:
    """Only the members' remedies apply: the remedy for a cluster without a quorum is the recovery itself."""
    remedies = [each.way_out for each in diagnosis.failed if each.way_out and each.cause.cure is Cure.REPAIR]
    return Failure.of(
        "the members do not all follow one leader", Failure(cause=diagnosis.summary, remedies=remedies)
    )


def _must_be_the_new_cluster(target: RecoveryTarget, health: ClusterHealth) -> None:
    for member in target.members:
        status = health.statuses[member.pod]
        restored = identity.cluster_id(target), identity.member_id(target, member)
        if (status.cluster_id, status.member_id) != restored:
            raise NoProgress(
                f"{member.pod} is member {status.member_id} of cluster {status.cluster_id}, not the restored member"
            )
        if target.source and status.revision < max(certain_revision(target.source), target.revision_bump):
            raise NoProgress(
                f"{member.pod} is at revision {status.revision}, below that of the restored data"
            )

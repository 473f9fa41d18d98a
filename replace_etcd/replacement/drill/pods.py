"""Runs our Pods on a healthy member's node: the utility Pod with its trials and the snapshot, and the rehearsal.

In place, the utility Pod stands in for the learner Pod, which would take the member's DNS name and start the template's
other containers. The preflight has tried the learner Pod's admission, and the template's images.
"""

import posixpath
from contextlib import suppress
from pathlib import Path

from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.etcdctl import etcdctl
from replace_etcd.etcd.snapshot.file import space_problem
from replace_etcd.etcd.snapshot.in_pod import SnapshotInPod, why_snapshot_exceeds_limit
from replace_etcd.etcd.snapshot.on_worker import (
    TrialSnapshot,
    directory_errors,
    must_be_complete,
)
from replace_etcd.etcd.snapshot.storage import host
from replace_etcd.etcd.start_script import is_behind_script
from replace_etcd.kubernetes.cluster import POD, ReadOnly
from replace_etcd.kubernetes.drill_pod import outside_services
from replace_etcd.kubernetes.edits.patches import UNFENCED
from replace_etcd.kubernetes.edits.stateful_set import read_stateful_set
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.pods.gated_pod import GatedPod
from replace_etcd.kubernetes.pods.new_pod import as_admitted, new_pod, try_admission
from replace_etcd.kubernetes.pods.rehearsal_pod import RehearsalPod
from replace_etcd.kubernetes.pods.trial_pod import RUN, can_mount_volume
from replace_etcd.kubernetes.pods.utility_image import NOT_ADMITTED
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, SCRATCH, access_in_utility_pod, utility_pod
from replace_etcd.models import changed
from replace_etcd.models.buckets import is_in_bucket
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.drill import not_tried
from replace_etcd.models.errors import (
    Forbidden,
    Invalid,
    NotTried,
    NotYet,
    PreconditionFailed,
    SnapshotDamaged,
    SnapshotRefused,
)
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import enumerated, size_in_words
from replace_etcd.models.plan import Check, Member, Verdict, any_refusal
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.steps import SnapshotInput, StepInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.recovery.etcd_files.database import File, in_blocks, states_of
from replace_etcd.replacement.drill.cluster import DrillCluster
from replace_etcd.replacement.drill.edits import verdicts_of
from replace_etcd.replacement.preflight.attempt import PreflightAttempt
from replace_etcd.replacement.preflight.certificates import check_in_utility_pod
from replace_etcd.replacement.preflight.learner_pod import differences_by_admission, must_reach_survivors
from replace_etcd.replacement.preflight.own_pods import check_image
from replace_etcd.replacement.preflight.wipe import EXEC_SECONDS, WIPE, try_volume
from replace_etcd.replacement.utility.examination import ContainerTrials
from replace_etcd.replacement.utility.rehearsal import OTHER_PROCEDURE, Rehearsal
from replace_etcd.runs.step import report_progress
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.gather import gather

UTILITY_POD = "start of the utility Pod"
VOLUME = "examination of the volume"
CONNECTION = "connection to the other members"
SNAPSHOT = "trial of the snapshot"
REHEARSAL = "rehearsal of the start script"
LIKENESS = "comparison of the learner Pod with the member's pod"
START_SECONDS = 90.0
ASK_SECONDS = 10.0
LET_THROUGH = Remedy.of(
    "let the NetworkPolicies and the DNS admit our Pods to the members",
    why="the setting REPLACE_ETCD_POD_LABELS gives our Pods further labels",
)
NOTHING_TRIED = "without a Pod, the drill has tried no image, volume, connection, snapshot or script"
MAKE_ROOM = Remedy.of(
    "let the cluster admit one small Pod beside the members",
    why="a replacement may use the room of the pod that it stops, but a drill stops none",
).then_start_again()
NO_ROOM = ("Too many pods", "Insufficient ")
"""The scheduler's reasons if a node is full."""


class PodTrials:
    """The Pods of one drill, which takes one snapshot for all members."""

    def __init__(self, cluster: DrillCluster) -> None:
        self._cluster = cluster
        self._has_snapshot = False

    async def run(self, attempt: PreflightAttempt, input: StepInput, listed: list[Member]) -> list[Check]:
        """Return the verdicts for one member. One Pod runs at a time, because a quota may have room for only one."""
        checks = await verdicts_of(attempt, UTILITY_POD, self._with_any_pod(attempt, input))
        if not any_refusal(checks):
            checks += await verdicts_of(attempt, REHEARSAL, _try_new_member(attempt.tools, input, listed))
        return checks

    async def _with_any_pod(self, attempt: PreflightAttempt, input: StepInput) -> list[Check]:
        """A replacement may do without room beside the member, but a drill without a Pod must not pass."""
        try:
            return await self._in_utility_pod(attempt, input)
        except NotTried as error:
            return [Check.refuse(UTILITY_POD, [NOTHING_TRIED, error.message], MAKE_ROOM)]

    async def _in_utility_pod(self, attempt: PreflightAttempt, input: StepInput) -> list[Check]:
        tools, target = attempt.tools, input.target
        report_progress(f"starting the utility Pod on {target.node}")
        mounted = target if can_mount_volume(target) else changed(target, pod_volume=EmptyDir(name="data"))
        credentials = await ContainerTrials(tools).credentials(target)
        manifest = utility_pod(mounted, tools.settings, RUN, 0, credentials)
        manifest = manifest.with_spec({"restartPolicy": "Never"})
        if target.has_one_pod:  # the learner Pod tolerates no more than the member's pod
            manifest = manifest.with_spec({"tolerations": target.tolerations})
        async with lifecycle.temporary(tools, manifest, waits_for_quota=self._cluster.has_had_pod) as created:
            pod = await lifecycle.until(tools, created, _is_decided, "has started", START_SECONDS)
            if _is_unschedulable(pod):
                obstacle = lifecycle.obstacle_of(pod)
                if target.has_one_pod and any(reason in obstacle.said for reason in NO_ROOM):
                    return [Check.refuse(UTILITY_POD, [NOTHING_TRIED, f"{target.node} is full"], MAKE_ROOM)]
                raise PreconditionFailed(obstacle.prefixed(f"no Pod of ours can start on {target.node}"))
            image = await check_image(tools, target, pod)
            if image.verdict is Verdict.REFUSE:
                return [image]
            of_volume, of_network = await gather(
                verdicts_of(attempt, VOLUME, _examine_volume(tools, target, pod)),
                self._use_network(attempt, input, pod),
            )
        return [image, *of_volume, *of_network]

    async def _use_network(self, attempt: PreflightAttempt, input: StepInput, pod: Pod) -> list[Check]:
        tools, target = attempt.tools, input.target
        access = access_in_utility_pod(target, tools.settings)
        if (access.cacert or access.cert) and not (target.certificates_secret or target.certificate_volumes):
            return [not_tried(SNAPSHOT, "only a pod under the member's name gets etcd's certificates")]
        checks = await verdicts_of(attempt, CONNECTION, self._connect(tools, target, pod))
        if any(check.verdict is not Verdict.OK for check in checks):
            return checks
        if (directory := tools.settings.snapshot_dir) is None:
            return [*checks, not_tried(SNAPSHOT, "REPLACE_ETCD_SNAPSHOT_DIR is not set")]
        return checks + await verdicts_of(attempt, SNAPSHOT, self._snapshot(tools, input, pod, directory))

    async def _connect(self, tools: Toolbox, target: ReplacementTarget, pod: Pod) -> list[Check]:
        """Check the certificates, the network and root's credentials, as far as a replacement's Pod needs them."""
        if target.unread_certificates:
            await check_in_utility_pod(tools, target, pod.name)
        if not (target.has_one_pod or target.client_secret or tools.settings.snapshot_dir):
            return []
        try:
            await must_reach_survivors(tools, target, pod)
        except NotYet as error:
            labels = target.pod_labels | tools.settings.pod_labels
            if outside_services(labels, self._cluster.selectors) == labels:
                raise PreconditionFailed(error.failure, remedies=[LET_THROUGH]) from error
            why = f"{error.failure.cause}, perhaps because a drill's Pod lacks the labels that a Service selects"
            return [not_tried(f"{CONNECTION}, and the snapshot", why)]
        if target.client_secret:
            access = access_in_utility_pod(target, tools.settings)
            endpoint = access.endpoint_in(target.survivors[0].pod)
            command = ReadOnly(etcdctl(["user", "list"], access, endpoint=endpoint, seconds=ASK_SECONDS))
            answer = await tools.cluster.execute(
                pod.namespace, pod.name, CONTAINER, command, seconds=EXEC_SECONDS
            )
            output_of(f"etcdctl user list with Secret {target.client_secret}", answer)
        return [Check.ok(CONNECTION, f"a Pod of ours on {target.node} reaches each of them")]

    async def _snapshot(
        self, tools: Toolbox, input: StepInput, pod: Pod, directory: Path | str
    ) -> list[Check]:
        """Check the room in each member's Pod. In the first, also take, copy and verify a snapshot."""
        target = input.target
        in_pod = SnapshotInput(target=target, fence=input.fence, utility_uid=pod.uid)
        source = SnapshotInPod(tools, in_pod, RUN, pod.name)
        place = f"{SCRATCH} (ephemeral storage of {target.node})"
        if problem := space_problem(place, await source.clean_up(), target.database_bytes):
            raise SnapshotRefused(problem)
        if problem := why_snapshot_exceeds_limit(pod, target.database_bytes):  # unlike a replacement's Pod
            return [not_tried(SNAPSHOT, problem.description)]
        if self._has_snapshot:
            return []
        self._has_snapshot = True
        # With a client Secret, only a replacement's client Pod may be able to ask which member leads.
        survivor = target.survivors[0] if target.client_secret else (await source.choose())[0]
        report_progress(f"taking a snapshot of {survivor.pod}")
        await source.begin(await source.reachable_url(survivor))
        size, _ = await source.finish(survivor.pod, target.database_bytes)
        _, damage = await states_of(survivor.pod, File(source.path, size, in_blocks(source.read)))
        if damage:
            raise SnapshotDamaged(f"the snapshot of {survivor.pod} is damaged: {damage}")
        with directory_errors():
            async with TrialSnapshot(posixpath.join(directory, target.user_cluster)) as file:
                await file.receive(source.stream)
                must_be_complete(file.checksum, size)
                await file.complete()
        place = str(directory) if is_in_bucket(directory) else host()
        evidence = f"{size_in_words(size)} of {survivor.pod} were copied to {place}, verified and deleted"
        return [Check.ok(SNAPSHOT, evidence)]


def _is_unschedulable(pod: Pod | None) -> bool:
    return lifecycle.obstacle_of(pod).cause == "Unschedulable"


def _is_decided(pod: Pod | None) -> bool:
    return lifecycle.has_started_or_failed(pod) or _is_unschedulable(pod)


async def _examine_volume(tools: Toolbox, target: ReplacementTarget, pod: Pod) -> list[Check]:
    if not target.data_volume.outlives_pod:
        return []
    if not can_mount_volume(target):
        return [not_tried(VOLUME, "no second pod can mount the claim read-only beside its member")]
    trial = await try_volume(tools.cluster, target, pod, RUN, is_read_only=True)
    checks = [check for check in trial.checks if (check.name, check.verdict) != (WIPE, Verdict.OK)]
    return [
        *checks,
        not_tried("permission to delete a member's files", "a drill mounts the volume read-only"),
    ]


async def _try_new_member(tools: Toolbox, input: StepInput, listed: list[Member]) -> list[Check]:
    """Try as much of the new member's start as is harmless, and say what that leaves out."""
    target = input.target
    stateful_set, member = await gather(
        read_stateful_set(tools, target), tools.cluster.get(POD, target.replica, target.user_cluster)
    )
    if member is None:
        raise PreconditionFailed(f"pod {target.replica} was deleted during the drill")
    own = new_pod(stateful_set, target.replica)
    checks: list[Check] = []
    if target.procedure.runs_learner_pod:
        rehearsal = Rehearsal(tools, UNFENCED, input, target, own, is_drill=True)
        found = await rehearsal.wrapper()
        stopped = member.with_fields({"status": {"phase": "Failed"}})
        checks = await _compare_learner_pod(
            tools, GatedPod(own, stopped, target, tools.settings, RUN, 0, (), found)
        )
        if found and not any_refusal(checks):
            return checks + await _rehearse(rehearsal, await rehearsal.builder(found, listed), member)
    elif is_behind_script(own.container_spec(target.container)):
        checks.append(
            not_tried(REHEARSAL, "the runbook has none, and first runs the script after the removal")
        )
    if names := [container.name for container in own.init_containers]:
        checks.append(
            not_tried(f"commands of {enumerated(names)}", "an init container may change the members")
        )
    return checks


async def _compare_learner_pod(tools: Toolbox, learner: GatedPod) -> list[Check]:
    """Compare the learner Pod with the member's own pod, both as a dry run admits them."""
    own, target = learner.own, learner.target
    for manifest in learner.manifests():
        with suppress(Forbidden, Invalid):  # the preflight has judged these refusals
            pod = await tools.cluster.create(POD, manifest, own.namespace, dry_run=True)
            break
    else:
        return [not_tried(LIKENESS, "that Pod is admitted only once the member's pod has stopped")]
    admitted = await as_admitted(tools.cluster, own)
    differences = differences_by_admission(target, pod, own=own, admitted=admitted, stopped=learner.stopped)
    if not differences:
        return [Check.ok(LIKENESS, f"admission treats pod {pod.name} like {target.replica}")]
    failure = Failure.of(*differences).prefixed(f"pod {pod.name} would not get what {target.replica} gets")
    return [Check.refuse(LIKENESS, failure.statements, OTHER_PROCEDURE)]


async def _rehearse(rehearsal: Rehearsal, builder: RehearsalPod, member: Pod) -> list[Check]:
    """Rehearse the start script. A replacement depends on that trial, so the drill does not pass without it."""
    cluster, target = rehearsal.tools.cluster, rehearsal.target
    if refusal := (await try_admission(cluster, builder.in_place_of(member), [member])).refused:
        return [Check.refuse(REHEARSAL, f"its Pod is refused in a dry run: {refusal}", NOT_ADMITTED)]
    with_files = can_mount_volume(target)
    try:
        await rehearsal.run(builder.beside_member(target.node, {}, with_files=with_files), builder.seal)
    except NotTried as error:
        return [Check.refuse(REHEARSAL, ["its Pod is refused beside the member", error.message], MAKE_ROOM)]
    passed = Check.ok(REHEARSAL, f"without etcd's data, the script starts member {target.member_name}")
    unread = not_tried("other files on the volume in the rehearsal", "no second pod can mount that volume")
    return [passed] if with_files else [passed, unread]

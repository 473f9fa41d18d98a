"""Steps 6 and 8 of the runbook: create and delete the utility Pod, which mounts the failed member's volume.

The Pod is created before the eviction, while a rollback is still possible. It keeps a movable volume on the node, and
it reveals a bad image, a missing Secret or a volume that cannot attach early enough. It terminates within a second,
unlike the Pod in the vendor's runbook, which ignores SIGTERM and takes 32 s.
"""

from activities import Activities
from replace_etcd.cluster import NODE, POD, Object, gone
from replace_etcd.errors import CommandFailed, Forbidden, NoProgress, NotYet, PreconditionFailed
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.command_results import OutcomeKind, kind_of
from replace_etcd.etcd.histories import Relation
from replace_etcd.etcd.survivors import pods_of_survivors
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.utility_pod import (
    RUN_LABEL,
    credentials_of_client,
    has_started,
    mounts_data,
    obstacle_of,
    utility_pod,
    utility_pod_name,
)
from replace_etcd.kubernetes.shapes.etcdctl_access import credentials_of
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.models.failure import Failure, as_line
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.steps import LeftInPlace, StepInput, UtilityPodReady
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.planned import with_own_volume
from replace_etcd.observation.value import Compared
from replace_etcd.preflight import history
from replace_etcd.preflight.members.last_start import last_start
from replace_etcd.preflight.storage.volume import WIPE, VolumeTrial
from replace_etcd.preflight.trials.certificates import check_in_utility_pod
from replace_etcd.preflight.trials.volume import try_volume
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery.only_copy import compare_with_survivors
from replace_etcd.runs.situations import failure_of_checks
from replace_etcd.runtime.gather import gather
from replace_etcd.step import FIRST, report_progress, step

READY_SECONDS = 90.0
GONE_SECONDS = 60.0


class UtilityPodActivities(Activities):
    """Steps that act on the utility Pod."""

    @step(
        "create the utility Pod with {target.claim}",
        attempt=150,
        total=400,
        waits=True,
        interruptible=True,
        undo=("delete_utility_pod",),
    )
    async def create_utility_pod(self, input: StepInput) -> UtilityPodReady:
        """Create the utility Pod, wait until it is Ready, and check that the wipe would succeed.

        Idempotent: the Pod has a fixed name and this run's label, so a retry adopts the existing Pod.

        The result has the inode of `member/`, which the wipe checks if the image has no `flock`.
        """
        target = input.target
        name = self.name(target)
        async with fenced(self._tools, input, defer=True) as attempt:
            # If a Pod has appeared since the preflight, the creation conflicts, and the next attempt reads that Pod.
            expects_none = attempt.is_deferred and not target.stray_utility_uid
            pod = None if expects_none else await self._tools.cluster.get(POD, name, target.user_cluster)
            if pod is not None and self._is_left_over(pod, input):
                # A volume is left behind only on a node that is confirmed off, where a graceful deletion never ends.
                await self._delete(attempt, pod, grace=0 if target.volume_to_leave else 1)
                pod = None
            if pod is not None:
                self._must_be_ours(pod, input)
            else:
                run, generation = input.fence.first_run_id, input.fence.generation
                credentials = await self._credentials(target)
                manifest = utility_pod(target, self._tools.settings, run, generation, credentials)
                await attempt.check_before_change()
                pod = await self._tools.cluster.create(POD, manifest, target.user_cluster)
                attempt.settled()  # no change is in flight during the Pod's start, which may take long
            uid = pod["metadata"]["uid"]
            report_progress(f"waiting until pod {name} has started")
            await self._wait_until_ready(pod)
            trial = await self._try_volume(target, pod, input.fence.first_run_id)
            note = f"pod {name} on {target.node}, {target.data_volume} mounted"
            if not mounts_data(target):
                note = f"pod {name} on {target.utility_node or target.node}, without {target.data_volume}"
            if target.unread_certificates and not target.is_removed:
                note += await check_in_utility_pod(self._tools, target, name)
            if target.client_secret:
                await self._must_administer_etcd(target)
            keeps_history, of_history = await self._keeps_history(target, pod, trial)
            for other in [] if target.is_removed or target.source else target.each_replica[1:]:
                of_history += await self._look_ahead(other)
        checks = [*trial.checks, *of_history]
        note = as_line(note, *(check.evidence for check in checks if check.verdict is Verdict.WARN))
        return UtilityPodReady(
            uid=uid, member_inode=trial.member_inode, checks=checks, keeps_history=keeps_history, note=note
        )

    @step("delete the utility Pod", attempt=120, total=900, waits=True, gives_back=True, priority=FIRST)
    async def delete_utility_pod(self, input: StepInput) -> LeftInPlace:
        """Delete this run's utility Pod, and wait until it is gone, so that the member can start on the volume.

        Idempotent: the Pod is deleted by UID, and a missing Pod counts as deleted.

        A rollback has not changed the volume, so it does not wait for a Pod on a dead node: that Pod terminates when
        the node returns.
        """
        target = input.target
        name = self.name(target)
        async with fenced(self._tools, input, defer=True) as attempt:
            pod = await self._tools.cluster.get(POD, name, target.user_cluster)
            if pod is None:
                return LeftInPlace(note="the utility Pod was gone already")
            if not _is_ours(pod, input) and not self._is_left_over(pod, input):
                return LeftInPlace(note=f"nothing to do: pod {name} belongs to somebody else")
            try:
                await self._delete(attempt, pod)
            except NotYet:
                if input.fence.phase is not Phase.ROLLING_BACK or await self._node_answers(target):
                    raise
                left = f"pod {name} is deleted, but ends only when {target.node} answers again"
                return LeftInPlace.of(left, note=left)
        return LeftInPlace()

    async def _keeps_history(
        self, target: ReplacementTarget, pod: Object, trial: VolumeTrial
    ) -> tuple[bool, list[Check]]:
        """Return whether the wipe keeps the old data for good; raise if a person has to say whose data is right."""
        if not mounts_data(target):  # the preflight has warned
            return False, []
        if not trial.member_inode:
            return False, await self._last_start(target)
        if target.source:
            chosen = history.as_chosen(target, trial)
            return chosen.is_kept, [chosen.check]
        found = await compare_with_survivors(self._tools, target, pod)
        is_unknown = found.comparison.relation is Relation.UNKNOWN
        if is_unknown and not found.has_remains:
            return False, await self._last_start(target)
        compared = Compared(found.comparison, *found.descriptions)
        judged = history.as_compared(target, trial, compared, is_readable=found.is_readable)
        return judged.is_kept, [judged.check, *(await self._last_start(target) if is_unknown else [])]

    async def _last_start(self, target: ReplacementTarget) -> list[Check]:
        if target.is_removed or target.source:
            return []
        names = pods_of_survivors(target)
        pods = await gather(*(self._tools.cluster.get(POD, name, target.user_cluster) for name in names))
        return [last_start([pod for pod in pods if pod], target.container, target.replica)]

    async def _look_ahead(self, other: ReplacementTarget) -> list[Check]:
        """Examine a further member's volume in a trial Pod, because its own turn comes only after the removal.

        If no trial Pod starts, that turn still keeps data that the survivors lack.
        """
        cluster, settings = self._tools.cluster, self._tools.settings
        report_progress(f"comparing the data of {other.replica} with the survivors' data")
        await trial_pod.delete_left_over(cluster, trial_pod.trial_pod_name(settings), other.user_cluster)
        try:
            other = await with_own_volume(self._tools, other)
            async with trial_pod.started(cluster, trial_pod.trial_pod(other, settings)) as pod:
                trial_pod.must_run(pod)
                trial = await self._try_volume(other, pod, trial_pod.RUN)
                _, checks = await self._keeps_history(other, pod, trial)
        except (NotFound, NotYet, Forbidden) as error:
            evidence = f"the data of {other.replica} is compared only after the removal: {error}"
            checks = [Check.of(history.OLD_HISTORY, Verdict.WARN, evidence)]
        return [each.model_copy(update={"name": f"{each.name}, {other.replica}"}) for each in checks]

    async def _credentials(self, target: ReplacementTarget) -> list[Object]:
        """Return etcdctl's credentials for the utility Pod.

        They are read from a survivor's pod at this point, because a password may be in plain text there and must not
        enter a workflow history. The client Secret takes precedence: etcd would prefer a user who logs in to the user
        of the certificate.
        """
        if target.client_secret:
            return credentials_of_client(target)
        pod = await self._tools.cluster.get(POD, target.survivors[0].pod, target.user_cluster)
        containers = pod["spec"]["containers"] if pod else []
        return [each for one in containers if one["name"] == target.container for each in credentials_of(one)]

    async def _must_administer_etcd(self, target: ReplacementTarget) -> None:
        """Test the client Pod while a rollback is possible; `PreconditionFailed` if its Secret lacks root access."""
        report_progress(f"trying to administer etcd with Secret {target.client_secret}")
        answer = await self._survivors.run(target, target.survivors[0].pod, ["user", "list"])
        try:
            output_of("etcdctl user list", answer)
        except CommandFailed as error:
            if kind_of(error) is not OutcomeKind.FAILED:
                raise
            why = f"Secret {target.client_secret} does not let etcdctl administer etcd"
            raise PreconditionFailed(error.failure.prefixed(why)) from error

    async def _wait_until_ready(self, pod: Object) -> None:
        """Wait until the Pod is Ready; `NotYet` names the obstacle, such as an image that cannot be pulled."""
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        try:
            await self._tools.cluster.wait_for(
                POD, name, namespace, has_started, seconds=READY_SECONDS, after=pod
            )
        except NotYet as error:
            why = obstacle_of(await self._tools.cluster.get(POD, name, namespace))
            raise NotYet(Failure.of(error.failure, why)) from error

    async def _node_answers(self, target: ReplacementTarget) -> bool:
        if target.node_uid == UNSEEN:
            return False
        node = await self._tools.cluster.get(NODE, target.node)
        return node is None or node_is_ready(node)

    def name(self, target: ReplacementTarget) -> str:
        """Return the Pod's name as in the vendor's runbook: a prefix and the replica's ordinal."""
        return utility_pod_name(target, self._tools.settings)

    async def _delete(self, attempt: Attempt, pod: Object, *, grace: int = 1) -> None:
        name, namespace, uid = (pod["metadata"][key] for key in ("name", "namespace", "uid"))
        await attempt.check_before_change()
        await self._tools.cluster.delete(POD, name, namespace, uid=uid, grace=grace)
        await self._tools.cluster.wait_for(POD, name, namespace, gone(uid), seconds=GONE_SECONDS, after=pod)

    def _is_left_over(self, pod: Object, input: StepInput) -> bool:
        """Whether the Pod was left by an earlier run that this run resumes, or by a person following the runbook."""
        run = (pod["metadata"].get("labels") or {}).get(RUN_LABEL)
        left_by_run = run != input.fence.first_run_id and run in input.fence.previous_run_ids
        return left_by_run or pod["metadata"]["uid"] == input.target.stray_utility_uid

    def _must_be_ours(self, pod: Object, input: StepInput) -> None:
        name = pod["metadata"]["name"]
        if not _is_ours(pod, input):
            raise PreconditionFailed(
                f"there is a pod {name} that this replacement did not create",
                remedies=[WayOut.of("delete it").then_start_again()],
            )
        target, sources = input.target, pod["spec"].get("volumes") or []
        if mounts_data(target) and not any(_has_source(each, target.data_volume.source) for each in sources):
            raise PreconditionFailed(f"pod {name} does not mount {target.data_volume}")

    async def _try_volume(self, target: ReplacementTarget, pod: Object, run: str) -> VolumeTrial:
        """Check the volume, and fail without a retry if the wipe would fail or would leave too little free space."""
        trial = await try_volume(self._tools.cluster, target, pod, run)
        if not mounts_data(target):  # the Pod has an emptyDir instead, so only its tools matter
            trial = VolumeTrial([check for check in trial.checks if check.name == WIPE and _refuses(check)])
        if refusals := [check for check in trial.checks if _refuses(check)]:
            raise (NoProgress if target.is_removed else PreconditionFailed)(failure_of_checks(refusals))
        return trial


def _has_source(volume: Object, source: Object) -> bool:
    """Whether a Pod's volume has this source, apart from fields that are empty or that the API server has added."""
    return all(
        volume.get(kind, {}).get(key, "") == value
        for kind, fields in source.items()
        for key, value in fields.items()
    )


def _refuses(check: Check) -> bool:
    return check.verdict is Verdict.REFUSE


def _is_ours(pod: Object, input: StepInput) -> bool:
    """Whether the Pod was created by this run, or by an earlier run that this run resumes."""
    run = (pod["metadata"].get("labels") or {}).get(RUN_LABEL)
    return run is not None and run in (input.fence.first_run_id, *input.fence.previous_run_ids)

"""Steps 6 and 8 of the runbook: the utility Pod, which mounts the volume of the failed member.

It is created before the eviction, while a rollback is possible: it keeps a movable volume on the node, and shows in
time a bad image, a missing Secret, or a volume that cannot attach. It ends within a second; the vendor's Pod ignores
SIGTERM, so that its deletion takes 32 s.
"""

from replace_etcd.cluster import NODE, POD, Object
from replace_etcd.errors import CommandFailed, NoProgress, NotYet, PreconditionFailed
from replace_etcd.etcd.client import EtcdClient, output_of
from replace_etcd.etcd.command_results import OutcomeKind, kind_of
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.pods.utility_pod import (
    RUN_LABEL,
    credentials_of_client,
    utility_pod,
    utility_pod_name,
    why_not_ready,
)
from replace_etcd.kubernetes.shapes.etcdctl_access import credentials_of
from replace_etcd.kubernetes.shapes.pod_template import is_ready, uses_claim
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, ReplacementTarget, Verdict
from replace_etcd.models.steps import LeftInPlace, StepInput, UtilityPodReady
from replace_etcd.preflight.credentials.certificates import check_in_utility_pod
from replace_etcd.preflight.storage.volume import WIPE, VolumeTrial, try_volume
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.step import FIRST, report_progress, step
from replace_etcd.toolbox import Toolbox

READY_SECONDS = 90.0
GONE_SECONDS = 60.0


class UtilityPodActivities:
    """Steps that act on the utility Pod."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._etcd = EtcdClient(tools)

    @step(attempt=150, total=400, waits=True, interruptible=True, undo=("delete_utility_pod",))
    async def create_utility_pod(self, input: StepInput) -> UtilityPodReady:
        """Create the Pod, or adopt this run's own after a retry; wait until it is Ready, then try the wipe.

        The result has the inode of `member/`, which the wipe checks if the image has no `flock`.
        """
        target = input.target
        name = self.name(target)
        async with fenced(self._tools, input, defer=True) as attempt:
            # One that has come since the preflight is a conflict, and the next attempt reads it.
            expects_none = attempt.is_deferred and not target.stray_utility_uid
            pod = None if expects_none else await self._tools.cluster.get(POD, name, target.user_cluster)
            if pod is not None and self._is_left_over(pod, input):
                # Somebody has confirmed that the node is off whose volume is left: a Pod there would never end.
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
                attempt.settled()  # nothing changes while it starts, which may take long
            uid = pod["metadata"]["uid"]
            report_progress(f"waiting until pod {name} is Ready")
            await self._wait_until_ready(pod)
            trial = await self._try_volume(input, pod)
            note = f"pod {name} on {target.node}, {target.claim} mounted"
            if target.volume_to_leave:
                note = f"pod {name} on {target.utility_node}, without {target.claim}"
            if target.unread_certificates and not target.is_removed:
                note += await check_in_utility_pod(self._tools, target, name)
            if target.client_secret:
                await self._must_administer_etcd(target)
        note += "".join(f"; {check.evidence}" for check in trial.checks if check.verdict is Verdict.WARN)
        return UtilityPodReady(uid=uid, member_inode=trial.member_inode, checks=trial.checks, note=note)

    @step(attempt=120, total=900, waits=True, gives_back=True, priority=FIRST)
    async def delete_utility_pod(self, input: StepInput) -> LeftInPlace:
        """Delete this run's utility Pod, and wait until it is gone: only then may the member start on its volume.

        In a rollback the volume is unchanged, so a Pod on a dead node is left to end when the node returns.
        """
        target = input.target
        name = self.name(target)
        async with fenced(self._tools, input, defer=True) as attempt:
            pod = await self._tools.cluster.get(POD, name, target.user_cluster)
            if pod is None:
                return LeftInPlace(note="it was gone already")
            if not _is_ours(pod, input) and not self._is_left_over(pod, input):
                return LeftInPlace(note=f"nothing to do: pod {name} belongs to somebody else")
            try:
                await self._delete(attempt, pod)
            except NotYet:
                if input.fence.phase is not Phase.ROLLING_BACK or await self._node_answers(target):
                    raise
                left = f"pod {name} is deleted, but ends only when {target.node} answers again"
                return LeftInPlace(note=left, left=[left])
        return LeftInPlace()

    async def _credentials(self, target: ReplacementTarget) -> list[Object]:
        """Read them from a survivor's pod: a password may be in plain text there, and must not get into a history.

        Those of the client Pod come first: etcd would take the user that logs in for its certificate's.
        """
        if target.client_secret:
            return credentials_of_client(target)
        pod = await self._tools.cluster.get(POD, target.survivors[0].pod, target.user_cluster)
        containers = pod["spec"]["containers"] if pod else []
        return [each for one in containers if one["name"] == target.container for each in credentials_of(one)]

    async def _must_administer_etcd(self, target: ReplacementTarget) -> None:
        """Try the client Pod while there is a way back; `PreconditionFailed` if its Secret is not root's."""
        report_progress(f"trying to administer etcd with Secret {target.client_secret}")
        answer = await self._etcd.run(target, target.survivors[0].pod, ["user", "list"])
        try:
            output_of("etcdctl user list", answer)
        except CommandFailed as error:
            if kind_of(error) is not OutcomeKind.FAILED:
                raise
            why = f"Secret {target.client_secret} does not let etcdctl administer etcd: {error}"
            raise PreconditionFailed(why) from error

    async def _wait_until_ready(self, pod: Object) -> None:
        """Wait for it; `NotYet` says what keeps its container from starting, such as an image that cannot be pulled."""
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        try:
            await self._tools.cluster.wait_for(
                POD, name, namespace, is_ready, seconds=READY_SECONDS, after=pod
            )
        except NotYet as error:
            why = why_not_ready(await self._tools.cluster.get(POD, name, namespace))
            raise NotYet(f"{error}; {why}" if why else str(error)) from error

    async def _node_answers(self, target: ReplacementTarget) -> bool:
        node = await self._tools.cluster.get(NODE, target.node)
        return node is None or node_is_ready(node)

    def name(self, target: ReplacementTarget) -> str:
        """Return the vendor's name: the prefix and the member's ordinal."""
        return utility_pod_name(target, self._tools.settings)

    async def _delete(self, attempt: Attempt, pod: Object, *, grace: int = 1) -> None:
        metadata = pod["metadata"]
        uid = metadata["uid"]
        await attempt.check_before_change()
        await self._tools.cluster.delete(POD, metadata["name"], metadata["namespace"], uid=uid, grace=grace)
        await self._tools.cluster.wait_for(
            POD,
            metadata["name"],
            metadata["namespace"],
            lambda found: found is None or found["metadata"]["uid"] != uid,
            seconds=GONE_SECONDS,
            after=pod,
        )

    def _is_left_over(self, pod: Object, input: StepInput) -> bool:
        """Whether an earlier run, which this one continues, or a person with the runbook has left it."""
        run = (pod["metadata"].get("labels") or {}).get(RUN_LABEL)
        left_by_run = run != input.fence.first_run_id and run in input.fence.previous_run_ids
        return left_by_run or pod["metadata"]["uid"] == input.target.stray_utility_uid

    def _must_be_ours(self, pod: Object, input: StepInput) -> None:
        name = pod["metadata"]["name"]
        if not _is_ours(pod, input):
            raise PreconditionFailed(
                f"there is a pod {name} that this replacement did not create: delete it, then start again"
            )
        if not uses_claim(pod, input.target.claim) and not input.target.volume_to_leave:
            raise PreconditionFailed(f"pod {name} does not mount {input.target.claim}")

    async def _try_volume(self, input: StepInput, pod: Object) -> VolumeTrial:
        """Fail if the wipe would fail, or leave too little room; no retry repairs either."""
        target = input.target
        trial = await try_volume(self._tools.cluster, target, pod, input.fence.first_run_id)
        if target.volume_to_leave:  # the Pod has an emptyDir instead, so only its tools matter
            trial = VolumeTrial([check for check in trial.checks if check.name == WIPE and _refuses(check)])
        if refusals := [f"{check.evidence} ({check.way_out})" for check in trial.checks if _refuses(check)]:
            raise (NoProgress if target.is_removed else PreconditionFailed)("; ".join(refusals))
        return trial


def _refuses(check: Check) -> bool:
    return check.verdict is Verdict.REFUSE


def _is_ours(pod: Object, input: StepInput) -> bool:
    """Whether this run, or one that it continues, has created the Pod."""
    run = (pod["metadata"].get("labels") or {}).get(RUN_LABEL)
    return run is not None and run in (input.fence.first_run_id, *input.fence.previous_run_ids)

"""Runs the member's start script without etcd's data before the removal, to see how it would start etcd.

The wrapper (`kubernetes/pods/wrapper.py`) stands in for etcd and only writes down its options.
"""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass

from replace_etcd.diagnosis.evidence.quoting import quoted
from replace_etcd.etcd.start_script import wrapper_for
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import POD, ReadOnly
from replace_etcd.kubernetes.edits.patches import ChangePermit
from replace_etcd.kubernetes.objects import NotFound, Object, Pod
from replace_etcd.kubernetes.pods import gated_pod, lifecycle, wrapper
from replace_etcd.kubernetes.pods.learner_pod import initial_cluster
from replace_etcd.kubernetes.pods.rehearsal_pod import RehearsalPod
from replace_etcd.kubernetes.pods.utility_pod import labels_of_run
from replace_etcd.kubernetes.pods.wrapper import Wrapper
from replace_etcd.models.errors import Forbidden, NotStarted, NotYet, OutcomeUnknown, ReplacementError
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Member
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.steps import StepInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.replacement.preflight.learner_pod import RehearsedStart
from replace_etcd.replacement.utility.examination import final_error
from replace_etcd.runs.step import report_progress
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.time_limit import LAST_ERROR

SCRIPT_SECONDS = 120.0
MOST_RESTARTS = 3
"""Enough restarts for their back-off to outlast a negative DNS cache entry."""
POLL_SECONDS = 0.5
READ_SECONDS = 10.0
READ_FILE = '[ ! -e "$1" ] || while IFS= read -r line; do printf "%s\\n" "$line"; done <"$1"'
KEEP_SURVIVORS = (
    "if you edit the pod template, set updateStrategy to OnDelete in the same patch, so that no survivor"
    " restarts"
)
OTHER_PROCEDURE = Remedy.of("use --procedure runbook, which starts the new member in its own pod")


@dataclass(frozen=True)
class Rehearsal:
    """The rehearsal of the target's member. `own` is the pod that the StatefulSet would create next."""

    tools: Toolbox
    attempt: ChangePermit
    input: StepInput
    target: ReplacementTarget
    own: Pod
    is_drill: bool = False
    """Whether the member is healthy, so that an edit of the template may roll out as usual."""

    @property
    def _caution(self) -> str:
        return "" if self.is_drill else KEEP_SURVIVORS

    async def wrapper(self) -> Wrapper | None:
        """Return the wrapper for the new member; None if it needs none, and so no rehearsal either."""
        target = self.target
        if not target.joining.workflow_adds_member:
            return None
        member = Member(id=target.member_id or "0", name=target.member_name, peer_urls=target.peer_urls)
        try:
            return await wrapper_for(
                self.tools, target, self.own, member, skips_scripts=target.has_start_scripts
            )
        except NotFound as error:
            raise self._unseen(Failure(cause=str(error))) from error

    async def in_place_of(self, stopped: Pod, found: Wrapper) -> None:
        """Rehearse while the member's pod is kept stopped; raise unless the script starts the member."""
        await self.run(self.builder(found, await self._members()).in_place_of(stopped))

    async def beside_member(self, node: str, owner: Object, found: Wrapper) -> None:
        """Rehearse on this node while the member's pod stays; raise unless the script starts the member."""
        await self.run(self.builder(found, await self._members()).beside_member(node, owner))

    async def _members(self) -> list[Member]:
        return await Survivors(self.tools).members_by_any(self.target)

    def builder(self, found: Wrapper, listed: list[Member]) -> RehearsalPod:
        """Return what builds the Pod, for an etcd with these members."""
        target, fence = self.target, self.input.fence
        others = [member for member in listed if member.name and member.peer_urls != target.peer_urls]
        members = ",".join(
            [initial_cluster(others), *(f"{target.member_name}={url}" for url in target.peer_urls)]
        )
        labels = labels_of_run(fence.first_run_id, fence.generation)
        return RehearsalPod(self.own, target, self.tools.settings, found, members, labels)

    async def run(self, manifest: Pod) -> None:
        """Rehearse in this Pod; raise unless the script starts the member."""
        target = self.target
        report_progress(f"rehearsing the start script of {target.replica} without etcd's data")
        await self._delete_pod(manifest.name)
        pod = await lifecycle.create(self.tools, self.attempt, manifest)
        try:
            pod, start = await self._until_etcd_is_called(pod)
            await self._others_must_change_no_member(pod)
            differences = start.differences(target, self.own, [pod.ip, *(each.ip for each in pod.addresses)])
            if not differences and await self._has_data(pod, start):
                differences = ["its empty data directory has been filled, for example from a snapshot"]
        except ReplacementError:
            await self._delete_pod(pod.name)
            raise
        await self._delete_pod(pod.name)
        if differences:
            wrong = f"without etcd's data, the start script of {target.replica} would start another etcd"
            raise self._not_started(Failure.of(*differences).prefixed(wrong))

    async def _until_etcd_is_called(self, pod: Pod) -> tuple[Pod, RehearsedStart]:
        deadline = time.monotonic() + SCRIPT_SECONDS
        name, container, unread = pod.name, self.target.container, ""
        while time.monotonic() < deadline:
            found = await self.tools.cluster.get(POD, name, pod.namespace)
            if found is None or found.has_ended or found.is_terminating:
                raise NotYet(Failure.of(f"pod {name} has ended", lifecycle.obstacle_of(found)))
            pod, status = found, found.container(container)
            await self._must_not_fail(pod)
            if status.is_running:
                try:
                    if start := RehearsedStart.of(await self._read(pod, wrapper.SEEN)):
                        return pod, start
                    unread = ""
                except (NotStarted, OutcomeUnknown) as error:  # the script may just have exited
                    unread = f"; {LAST_ERROR}: {error}"
            await asyncio.sleep(POLL_SECONDS)
        if not (pod.container(container).is_running or pod.container(container).restarts):
            late = f"pod {name} has not started within {SCRIPT_SECONDS:.0f} s"
            raise final_error(self.target, Failure.of(late, lifecycle.obstacle_of(pod)))
        raise await self._failed_script(pod, f"has not started etcd within {SCRIPT_SECONDS:.0f} s{unread}")

    async def _must_not_fail(self, pod: Pod) -> None:
        installer = next((each for each in pod.init_container_statuses if each.name == wrapper.NAME), None)
        if installer and installer.last_termination.exit_code:
            ended = lifecycle.reason_of_end(installer.last_termination)
            raise self._unseen(ended.prefixed("the wrapper around etcd cannot be installed"))
        if failed := gated_pod.failed_containers(pod):
            cannot_start = f"container {failed[0]} of {pod.name} cannot start"
            raise final_error(self.target, lifecycle.obstacle_of(pod, failed[0]).prefixed(cannot_start))
        status = pod.container(self.target.container)
        if status.restarts >= MOST_RESTARTS and not status.is_running:
            code = status.last_termination.exit_code
            raise await self._failed_script(pod, f"exits with code {code} before it starts etcd")

    async def _others_must_change_no_member(self, pod: Pod) -> None:
        """Raise if another container has tried to change the members. In the learner Pod, it would succeed."""
        if changes := [*dict.fromkeys((await self._read(pod, wrapper.CHANGES)).splitlines())]:
            failure = Failure.of(*changes, "nobody else may change the members during the replacement")
            remedy = Remedy.of("take that command out until the end of the replacement", why=self._caution)
            raise final_error(
                self.target, failure.prefixed("without etcd's data").with_remedies(remedy.then_start_again())
            )

    async def _has_data(self, pod: Pod, start: RehearsedStart) -> bool:
        """Whether the script has created `member/`. etcd would then ignore the member list, and not join."""
        script = '[ ! -e "$1/member" ] || echo yes'
        return bool(await self._output(pod, script, str(start.options.data_directory)))

    async def _read(self, pod: Pod, path: str) -> str:
        return await self._output(pod, READ_FILE, path)

    async def _output(self, pod: Pod, script: str, argument: str) -> str:
        command = ReadOnly(["/bin/sh", "-c", script, "sh", argument])
        answer = await self.tools.cluster.execute(
            pod.namespace, pod.name, self.target.container, command, seconds=READ_SECONDS
        )
        if answer.exit_code:
            raise NotStarted(f"{argument} in pod {pod.name} cannot be read", said=answer.stderr.strip())
        return answer.stdout

    async def _failed_script(self, pod: Pod, what: str) -> ReplacementError:
        """Quote the end of the log, which also names each command that the wrapper has not run."""
        target, log = self.target, ""
        with suppress(Forbidden):
            log = await self.tools.cluster.read_log(pod.namespace, pod.name, target.container, lines=3)
        ending = f"its log ends with {quoted(log)}" if log.strip() else ""
        return self._not_started(
            Failure.of(f"without etcd's data, the start script of {target.replica} {what}", ending)
        )

    def _not_started(self, failure: Failure) -> ReplacementError:
        remedy = Remedy.of(
            f"change the script so that it starts etcd as member {self.target.member_name} without etcd's data",
            why=self._caution,
        )
        target = self.input.target
        if others := ", ".join(name for name in target.replicas if name != self.target.replica):
            remedy = remedy.because(
                f"the script must not wait for {others}, because a stopped pod has no DNS name"
            )
        # The plan refuses a template that no pod has run, so the failed pod has to be re-created. The other failed
        # pods are left alone, because a stopped pod has no log that shows its options.
        if not (target.is_removed or target.trial_claim or self.is_drill):
            remedy = remedy.then(
                f"delete pod {target.replica} if you have edited the pod template, so that it runs the new script"
            )
        return final_error(self.target, failure.with_remedies(remedy.then_start_again()))

    def _unseen(self, why: Failure) -> ReplacementError:
        failure = why.prefixed("the options with which the new member would start cannot be seen")
        return final_error(
            self.target, failure if self.target.is_removed else failure.with_remedies(OTHER_PROCEDURE)
        )

    async def _delete_pod(self, name: str) -> None:
        """Delete the rehearsal's Pod. If the run ends earlier, Kubernetes deletes that Pod with its owner."""
        if pod := await self.tools.cluster.get(POD, name, self.target.user_cluster):
            await lifecycle.delete(self.tools, self.attempt, pod, grace=1)

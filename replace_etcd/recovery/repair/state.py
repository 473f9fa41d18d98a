"""Reads the StatefulSet, its pods and the members' statuses into an `EtcdState`, from which a repair's steps decide.

Unlike the full observation of the diagnosis, this state has no Events and few logs, so a step can read it every second.

`serving` has the members' answers. Its `pods` are the voters that follow the leader, and `listed` is the member list.
In its `health`, a member is `denied` if it rejects our login, and `silent` if it gave no status.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from replace_etcd.diagnosis.evidence.member_state import States, may_serve
from replace_etcd.diagnosis.observation.whole_etcd import revisions_of
from replace_etcd.etcd.etcdctl import alarms_in, belongs_to
from replace_etcd.etcd.serving import Serving, read_serving
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.objects import ControllerRevision, Pod, StatefulSet
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.admission import as_stated, template_of
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.recovery.answers import ANSWER_SECONDS, read_stateful_set, read_states
from replace_etcd.runs.toolbox import Toolbox


@dataclass(frozen=True)
class EtcdState:
    """The StatefulSet, its pods and its members at one moment."""

    stateful_set: StatefulSet
    pods: dict[str, Pod]
    serving: Serving
    container: str
    states: States
    revisions: Sequence[ControllerRevision] = ()
    """Read only if admission may have changed a hook or a liveness probe of an outdated pod."""

    def as_stated(self, name: str) -> Pod:
        """Return a pod without the containers that admission has added, and with the probes of its revision."""
        pod = self.pods[name]
        return as_stated(pod, template_of(pod.revision, self.stateful_set, self.revisions), self.container)

    @property
    def has_alarm(self) -> bool:
        """Whether a member that serves reports an alarm."""
        return any(map(alarms_in, self.serving.statuses.values()))

    def serves(self, pod: str) -> bool:
        """Whether the pod's voter follows the leader. A Ready member that denies its status counts."""
        if pod not in self.pods or self.pods[pod].is_terminating:
            return False
        is_denying = pod in self.serving.health.denied and self.pods[pod].is_ready
        return pod in self.serving.pods or is_denying

    def answers(self, pod: str) -> bool:
        """Whether the member answers clients, with or without a leader."""
        return pod in self.serving.health.statuses or pod in self.serving.health.denied

    def runs(self, pod: str) -> bool:
        """Whether etcd's container runs."""
        return pod in self.pods and self.pods[pod].container(self.container).is_running

    def is_down(self, pod: str) -> bool:
        """Whether it is proved that the member does not serve. A request that has failed proves nothing."""
        return not self.serves(pod) and not (self.runs(pod) and may_serve(self.states[pod]))

    def is_doomed(self, pod: str) -> bool:
        """Whether an alarm makes the pod's liveness probe fail, so that the kubelet is about to stop the member."""
        container = self.as_stated(pod).container_spec(self.container)
        return self.has_alarm and probes.fails_during_alarm(container, probes.LIVENESS)

    def has_left(self, pod: str) -> bool:
        """Whether the quorum lists no voter for the pod."""
        listed = self.serving.listed
        return bool(listed) and not self.serves(pod) and not any(belongs_to(member, pod) for member in listed)

    def still_has(self, stale: Mapping[str, str]) -> list[str]:
        """Return the stale pods that have not been deleted yet. `stale` maps each pod's name to its UID."""
        staying = {name: pod.uid for name, pod in self.pods.items() if not pod.is_terminating}
        return [name for name, uid in stale.items() if staying.get(name) == uid]


async def read_state(tools: Toolbox, target: RecoveryTarget) -> EtcdState:
    """Read the objects, and ask each member once."""
    serving = await read_serving(tools, target, seconds=ANSWER_SECONDS)
    stateful_set = await read_stateful_set(tools, target)
    pods = {pod.name: pod for pod in await pods_of(tools, stateful_set)}
    in_doubt = [pod for pod in pods.values() if _may_differ(pod, stateful_set, target.container)]
    revisions = await revisions_of(tools.cluster, stateful_set, in_doubt)
    states = await read_states(tools, target, pods, serving.health)
    return EtcdState(stateful_set, pods, serving, target.container, states, revisions)


def _may_differ(pod: Pod, stateful_set: StatefulSet, etcd: str) -> bool:
    """Whether admission may have changed the pod: its preStop hook or HTTP liveness probe is not the template's."""
    pod_probe, template_probe = (
        pod.find_container(etcd).liveness_probe,
        stateful_set.template.find_container(etcd).liveness_probe,
    )
    hooks = [container.pre_stop for container in stateful_set.template.all_containers]
    has_other_hook = any(
        container.pre_stop and container.pre_stop not in hooks for container in pod.all_containers
    )
    return has_other_hook or (pod_probe.is_http and pod_probe.http_request != template_probe.http_request)

"""The plan of a replacement while it is being made: what was observed, the verdicts, and the target so far."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.errors import (
    ClusterError,
    Conflict,
    ConnectionLost,
    NotSent,
    ReplacementError,
    Unauthenticated,
    Unreachable,
)
from replace_etcd.etcd.client_pod import TrialClient
from replace_etcd.etcd.etcdctl import MemberStatus, joins_as_learner
from replace_etcd.kubernetes.kubectl_commands import afterwards
from replace_etcd.kubernetes.pods.utility_image import utility_image_fields
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps, spec_as_started
from replace_etcd.kubernetes.shapes.etcdctl_access import credentials_of
from replace_etcd.kubernetes.shapes.hosted_etcd import is_of_runbook
from replace_etcd.kubernetes.shapes.pod_template import container_in
from replace_etcd.models.data_volume import PodVolume
from replace_etcd.models.etcd_diagnosis import Cause, EtcdDiagnosis
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import DrainedPod, Findings, Member, Resume
from replace_etcd.models.procedures import procedure_for
from replace_etcd.models.record import Record
from replace_etcd.models.request import DrainMode, ReplacementRequest
from replace_etcd.models.target import EtcdctlAccess, OtherMember, ReplacementTarget, Survivor
from replace_etcd.models.variants import EditPolicy, Joining, edit_policy_for, joining_for
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.files import NO_PROGRAM
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.observation.value import Observation, of_objects
from replace_etcd.toolbox import Toolbox


@dataclass
class PreflightState:
    """What the preflight has found so far. Each check adds its results for the later checks."""

    tools: Toolbox
    request: ReplacementRequest
    findings: Findings
    stateful_set: Object = field(default_factory=dict)
    pods: dict[str, Object] = field(default_factory=dict)
    container: str = ""
    etcdctl: EtcdctlAccess | None = None
    config_maps: ConfigMaps = field(default_factory=ConfigMaps)
    """The ConfigMaps from which etcd takes options."""
    flag: FlagPlace = field(default_factory=lambda: FlagPlace(pointer="", original="", existing=""))
    joins_by_itself: bool = False
    """Whether the etcd image adds the new member. Checks use `joining` instead."""
    is_reconciled: bool = False
    """Whether a controller reverts edits of StatefulSet and PodDisruptionBudget. Checks use `edit_policy` instead."""
    in_place: bool = False
    other_members: list[OtherMember] = field(default_factory=list)
    has_start_scripts: bool = False
    policies: list[Object] = field(default_factory=list)
    """The NetworkPolicies of the namespace."""
    image_has_tools: bool = False
    pdb: Object | None = None
    pdb_name: str = ""
    """The name of the PodDisruptionBudget, or the name for a temporary PDB if none exists."""
    service_to_widen: str = ""
    """The headless Service, if it must publish the addresses of pods that are not Ready during the replacement."""
    observed: Observation | None = None
    """Set by `adopt`, once the members were asked."""
    around: Surroundings = field(default_factory=Surroundings)
    """Observed once the failed replica is known."""
    diagnosis: EtcdDiagnosis | None = None
    members: list[Member] = field(default_factory=list)
    statuses: dict[str, MemberStatus] = field(default_factory=dict)
    """By pod name, the status of each member that follows the majority's leader and is not known to have diverged."""
    survivors: list[Survivor] = field(default_factory=list)
    replica: str = ""
    added_member_id: str = ""
    """A new member that somebody has already added for the failed member, and that has never started."""
    follows_earlier_removal: bool = False
    """Whether an earlier run has removed another member, and has not finished that replacement."""
    pods_without_member: list[str] = field(default_factory=list)
    """Other pods whose member somebody has removed. Each needs its own replacement later."""
    failed_member: Member = field(default_factory=lambda: Member(id="", peer_urls=[]))
    claim: Object = field(default_factory=dict)
    pod_volume: PodVolume | None = None
    """The hostPath or emptyDir that has the data, if no claim has it."""
    certificates_secret: str = ""
    certificate_volumes: list[Object] = field(default_factory=list)
    unread_certificates: list[str] = field(default_factory=list)
    """Certificate files that could not be read in etcd's own image."""
    client_secret: str = ""
    client_password_key: str = ""
    client_endpoint: str = ""
    trial_client: TrialClient | None = None
    """The Pod that repeats as root the commands that etcd denies, if etcd denies even the members' status."""
    clean_up: AsyncExitStack = field(default_factory=AsyncExitStack)
    """Deletes that Pod when the preflight ends."""
    data_path: str = ""
    log_path: str = ""
    removal_marker: str = ""
    member_id_file: str = ""
    node: Object = field(default_factory=dict)
    node_ready: bool = True
    volume_can_move: bool = False
    volume_to_leave: str = ""
    """The PersistentVolume that only the dead node can use, if the replica is to start elsewhere on a new volume."""
    free_volumes: list[str] = field(default_factory=list)
    volume_is_lost: bool = False
    """Whether no Ready node can use the failed pod's volume, and the request allows a new volume."""
    drained: list[DrainedPod] = field(default_factory=list)
    workflow_id: str = ""
    run_id: str = ""
    record: Record | None = None
    resume: Resume | None = None
    cordon_is_ours: bool = False
    stray_utility_uid: str | None = None
    node_lease: str = ""
    owner_not_read: str = ""
    """The permission error from reading the vendor's user cluster object, which other products do not have."""
    owner_is_missing: bool = False
    """Whether the vendor's user cluster object does not exist."""
    asked_at: float = 0.0
    """When the members' status was last requested, by the monotonic clock."""
    asked_in_vain_at: float | None = None
    """When the failed member first failed to answer, by the monotonic clock."""
    patient: bool = False
    """Whether the activity will be retried. A transient error then fails the attempt instead of causing a refusal."""

    def adopt(self, observed: Observation) -> None:
        """Base the later checks on this observation."""
        self.observed, self.diagnosis = (
            observed,
            assess(observed, procedure=procedure_for(in_place=self.in_place)),
        )
        self.pods = self.pods | observed.pods
        self.etcdctl, self.asked_at = observed.etcdctl, observed.asked_at
        self.members, read = observed.majority.members or [], observed.certificates_in_pods
        has_no_cat = not read.found and any(NO_PROGRAM in error for error in read.errors)
        self.unread_certificates = read.paths if has_no_cat else []

    @property
    def objects(self) -> Observation:
        """What Kubernetes has of the etcd, without the members' answers."""
        found = of_objects(self.stateful_set, self.container, self.config_maps, self.pods)
        return replace(found, etcdctl=self.etcdctl)

    @property
    def begun(self) -> ReplacementTarget | None:
        """The target of the unfinished replacement that this run continues."""
        return self.record.target if self.record else None

    def begun_for(self, replica: str) -> ReplacementTarget | None:
        """Return what the unfinished replacement knows about this replica."""
        each_replica = self.begun.each_replica if self.begun else []
        return next((each for each in each_replica if each.replica == replica), None)

    @property
    def runs_learner(self) -> bool:
        """Whether the new member starts in the learner Pod."""
        return self.in_place and self.joining.workflow_adds_member

    @property
    def surviving(self) -> dict[str, Object]:
        """The survivors' pods, by name."""
        return {survivor.pod: self.pods[survivor.pod] for survivor in self.survivors}

    @property
    def advice(self) -> WayOut:
        """The next action, as every command gives it."""
        action = assess(self.observed or self.objects, procedure=procedure_for(in_place=self.in_place)).next
        assert action is not None  # noqa: S101 - `assess` sets it
        return action.way_out

    @property
    def utility_image_fields(self) -> dict[str, Any]:
        """The target's fields that describe the utility Pod."""
        pods = list(self.surviving.values())
        return utility_image_fields(
            self.stateful_set,
            self.etcd_container,
            pods,
            self.tools.settings,
            self.policies,
            has_tools=self.image_has_tools,
        )

    @property
    def joining(self) -> Joining:
        """Who adds the new member, and what follows from that."""
        return joining_for(joins_by_itself=self.joins_by_itself, flag=self.flag)

    @property
    def edit_policy(self) -> EditPolicy:
        """Whether the StatefulSet and the PodDisruptionBudget may be edited, and what follows from that."""
        return edit_policy_for(is_reconciled=self.is_reconciled or self.in_place)

    @property
    def stateful_set_name(self) -> str:
        """The name of the StatefulSet; until the StatefulSet is found, the name to try first."""
        found: str | None = self.stateful_set.get("metadata", {}).get("name")
        return found or self.request.stateful_set or self.tools.settings.stateful_set

    @property
    def is_vendors(self) -> bool:
        """Whether the vendor's runbook is written for this etcd."""
        return is_of_runbook(self.stateful_set, self.tools.settings.stateful_set)

    def way_to_edit(self, sentence: str, *commands: str) -> WayOut:
        """Return a remedy that edits the pod template under `OnDelete`, with the reminder to restore the strategy."""
        return WayOut(sentence=sentence, commands=[*commands], afterwards=afterwards(self.stateful_set))

    @property
    def etcd_container(self) -> Object:
        """The etcd container of the pod template, with the options from ConfigMaps merged in. Only for reading."""
        template = spec_as_started(self.stateful_set["spec"]["template"], self.container, self.config_maps)
        return container_in(template, self.container)

    def as_started(self, pod: str) -> Object:
        """Return the pod, with the options from ConfigMaps merged into its etcd container. Only for reading."""
        found = self.pods[pod]
        return {**found, "spec": spec_as_started(found, self.container, self.config_maps, pod)}

    @property
    def cause(self) -> Cause | None:
        """Why the replica to be replaced has failed; None if it is healthy, as at the end of a resumed run."""
        member = self.diagnosis.of(self.replica) if self.diagnosis else None
        return member.cause if member else None

    @property
    def is_proved_wrong(self) -> bool:
        """Whether the failed member answers, but its data differs from the majority's. The record remembers this."""
        if (earlier := self.begun) and earlier.replica == self.replica and earlier.is_proved_wrong:
            return self.is_removed or earlier.member_id == self.failed_member.id
        answers = self.observed is not None and self.replica in self.observed.statuses
        return answers and self.cause in (Cause.OTHER_CLUSTER, Cause.NEWER_DATA, Cause.DIFFERENT_DATA)

    @property
    def source(self) -> str:
        """The survivor whose data a person has declared right. An earlier choice counts only after its removal."""
        earlier = self.begun_for(self.replica) if self.is_removed else None
        return self.request.source or (earlier.source if earlier else "")

    @property
    def keeps_old_data(self) -> bool:
        """Whether the old data is kept until the new member is a voter. A resumed run keeps the earlier decision."""
        decided = (earlier := self.begun_for(self.replica)) is not None and earlier.keeps_old_data
        can_keep = self.pod_volume is None or self.pod_volume.outlives_pod
        return decided or (can_keep and self.cause is Cause.UNKNOWN_ERROR and not self.is_removed)

    @property
    def voters(self) -> int:
        """How many voters there are after the replacement."""
        replicas: int = self.stateful_set["spec"]["replicas"]
        return replicas - len(self.pods_without_member)

    def joins_as_learner(self, version: str) -> bool:
        """Whether replace-etcd adds the new member as a learner.

        It does not if the image adds the member, or if the member's own pod logs in with a password, which a learner
        does not allow.
        """
        possible = self.joining.workflow_adds_member and not credentials_of(self.etcd_container)
        possible = possible and not (self.trial_client and self.client_password_key)
        return (possible or self.runs_learner) and joins_as_learner(version, self.request.join_as.value)

    @property
    def drains_node(self) -> bool:
        """Whether the whole node is drained, not only the failed pod evicted. Never if no pod is evicted."""
        if self.volume_to_leave or self.pod_volume or self.in_place:
            return False
        mode = self.request.drain
        return self.is_vendors if mode is DrainMode.AUTO else mode is DrainMode.NODE

    @property
    def joins_only(self) -> bool:
        """Whether the new member is already added, so that nothing is evicted, mounted or wiped any more."""
        return self.resume is not None and self.resume.step in (Phase.ADDING, Phase.RESTORING)

    @property
    def is_removed(self) -> bool:
        """Whether the failed member is no longer listed."""
        return self.resume is not None and self.resume.step is not Phase.PROTECTING

    @property
    def namespace(self) -> str:
        """The namespace of the user cluster."""
        return self.request.user_cluster

    @property
    def user_cluster(self) -> str:
        """The namespace of the user cluster, under the same attribute name as in `ReplacementTarget`."""
        return self.request.user_cluster


PreflightCheck = Callable[[PreflightState], Awaitable[None] | None]
"""A check only judges what was observed, unless it is a coroutine: then it is a trial, or one of the `stages`."""


def is_transient(state: PreflightState, error: ReplacementError) -> bool:
    """Whether to retry the preflight instead of refusing, because the error says nothing about the etcd cluster.

    That applies to an API server that is restarting or overloaded, to this worker's own rate limit (status 0), and to
    an object that was re-created between two reads.
    """
    busy = isinstance(error, ClusterError) and (error.status in (0, 429) or error.status >= 500)
    temporary = (Conflict, ConnectionLost, NotSent, Unreachable, Unauthenticated)
    return state.patient and (busy or isinstance(error, temporary))


async def run_check(state: PreflightState, *parts: PreflightCheck, fatal: bool = False) -> None:
    """Run the checks in order. An error in a check becomes a refusal; the later checks still run, unless `fatal`."""
    for part in parts:
        name = part.__name__.strip("_").replace("_", " ")
        try:
            if (trial := part(state)) is not None:
                await trial
        except ReplacementError as error:
            if is_transient(state, error):
                raise
            state.findings.refuse(
                name, f"could not be checked: {error}", "fix this, then start again", fatal=fatal
            )
        if not state.findings.may_go_on:
            return


def refuse_unless_removed(state: PreflightState, name: str, evidence: str, way_out: WayOut | str) -> None:
    """Refuse to remove a member whose successor would not start. After the removal a refusal helps nobody, so warn."""
    (state.findings.warn if state.is_removed else state.findings.refuse)(name, evidence, way_out)


@contextmanager
def reporting_errors(state: PreflightState, name: str) -> Iterator[None]:
    """Report a check that fails with an error; raise a transient error instead, so that the preflight is retried."""
    try:
        yield
    except ReplacementError as error:
        if is_transient(state, error):
            raise
        way_out = "fix this error, then start again"
        refuse_unless_removed(state, name, f"could not be checked: {error}", way_out)

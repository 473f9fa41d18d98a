"""`PreflightState` and `Findings` of the releases up to 0.3.0. Imported only if a program asks for those names."""

from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any

from replace_etcd.etcd.client_pod import TrialClient
from replace_etcd.etcd.etcdctl import MemberStatus, joins_as_learner
from replace_etcd.kubernetes.objects import Container, Object, Pod, StatefulSet
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps, spec_as_started
from replace_etcd.kubernetes.shapes.etcdctl_access import credentials_of
from replace_etcd.kubernetes.shapes.hosted_etcd import is_of_runbook
from replace_etcd.models.data_volume import PodVolume
from replace_etcd.models.etcd_diagnosis import Cause, EtcdDiagnosis
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, DrainedPod, Evidence, Member, Resume, any_refusal, summary_of
from replace_etcd.models.record import Record
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.request import DrainMode, ReplacementRequest
from replace_etcd.models.target import EtcdctlAccess, ReplacementTarget, Survivor
from replace_etcd.models.variants import EditPolicy, Joining, edit_policy_for, joining_for
from replace_etcd.observation.value import Observation
from replace_etcd.steps.toolbox import Toolbox


class Findings:
    """Collects the results of checks, in the order in which the checks ran."""

    def __init__(self) -> None:
        self.checks: list[Check] = []
        self.may_go_on = True

    def ok(self, name: str, evidence: Evidence) -> None:
        """Record a check that passed."""
        self.checks.append(Check.ok(name, evidence))

    def warn(self, name: str, evidence: Evidence, way_out: Remedy | str = "") -> None:
        """Record a warning, which does not prevent the replacement."""
        self.checks.append(Check.warn(name, evidence, way_out))

    def refuse(self, name: str, evidence: Evidence, way_out: Remedy | str, *, fatal: bool = False) -> None:
        """Record a reason to refuse the replacement. `fatal` skips the later checks, which depend on this check."""
        self.checks.append(Check.refuse(name, evidence, way_out))
        self.may_go_on = self.may_go_on and not fatal

    @property
    def refused(self) -> bool:
        """Whether any check refuses."""
        return any_refusal(self.checks)

    @property
    def summary(self) -> str:
        """The number of checks with each verdict, such as "20 ok, 1 warn"."""
        return summary_of(self.checks)

    def judge(self, name: str, holds: bool, evidence: Evidence, way_out: Remedy | str) -> None:
        """Record a check that passed if `holds` is true, and a refusal otherwise."""
        self.checks.append(Check.require(name, holds, evidence, way_out))


@dataclass
class PreflightState:
    """What a preflight of an earlier release had found so far. The fields have the order of 0.3.0."""

    tools: Toolbox
    request: ReplacementRequest
    findings: Findings
    stateful_set: Object = field(default_factory=dict)
    pods: dict[str, Object] = field(default_factory=dict)
    container: str = ""
    etcdctl: EtcdctlAccess | None = None
    config_maps: ConfigMaps = field(default_factory=ConfigMaps)
    flag: FlagPlace = field(default_factory=lambda: FlagPlace(pointer="", original="", existing=""))
    joins_by_itself: bool = False
    is_reconciled: bool = False
    pdb: Object | None = None
    pdb_name: str = ""
    service_to_widen: str = ""
    etcd: Any = None
    observed: Observation | None = None
    diagnosis: EtcdDiagnosis | None = None
    members: list[Member] = field(default_factory=list)
    statuses: dict[str, MemberStatus] = field(default_factory=dict)
    survivors: list[Survivor] = field(default_factory=list)
    replica: str = ""
    added_member_id: str = ""
    follows_earlier_removal: bool = False
    pods_without_member: list[str] = field(default_factory=list)
    failed_member: Member = field(default_factory=lambda: Member(id="", peer_urls=[]))
    claim: Object = field(default_factory=dict)
    pod_volume: PodVolume | None = None
    certificates_secret: str = ""
    certificate_volumes: list[Object] = field(default_factory=list)
    unread_certificates: list[str] = field(default_factory=list)
    client_secret: str = ""
    client_password_key: str = ""
    client_endpoint: str = ""
    trial_client: TrialClient | None = None
    clean_up: AsyncExitStack = field(default_factory=AsyncExitStack)
    data_path: str = ""
    log_path: str = ""
    removal_marker: str = ""
    member_id_file: str = ""
    node: Object = field(default_factory=dict)
    node_ready: bool = True
    volume_can_move: bool = False
    volume_to_leave: str = ""
    free_volumes: list[str] = field(default_factory=list)
    volume_is_lost: bool = False
    drained: list[DrainedPod] = field(default_factory=list)
    workflow_id: str = ""
    run_id: str = ""
    record: Record | None = None
    resume: Resume | None = None
    cordon_is_ours: bool = False
    stray_utility_uid: str | None = None
    node_lease: str = ""
    owner_not_read: str = ""
    owner_is_missing: bool = False
    asked_at: float = 0.0
    asked_in_vain_at: float | None = None
    patient: bool = False
    in_place: bool = field(default=False, kw_only=True)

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
        found = StatefulSet(self.stateful_set).name
        return found or self.request.stateful_set or self.tools.settings.stateful_set

    @property
    def is_vendors(self) -> bool:
        """Whether the vendor's runbook is written for this etcd."""
        return is_of_runbook(StatefulSet(self.stateful_set), self.tools.settings.stateful_set)

    @property
    def etcd_container(self) -> Container:
        """The etcd container of the pod template, with the options from ConfigMaps merged in. Only for reading."""
        template = spec_as_started(StatefulSet(self.stateful_set).template, self.container, self.config_maps)
        return template.container_spec(self.container)

    def as_started(self, pod: str) -> Object:
        """Return the pod, with the options from ConfigMaps merged into its etcd container. Only for reading."""
        return spec_as_started(Pod(self.pods[pod]), self.container, self.config_maps, pod).json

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
    def keeps_old_data(self) -> bool:
        """Whether the old data is kept until the new member is a voter. A resumed run keeps the earlier decision."""
        decided = (earlier := self.begun_for(self.replica)) is not None and earlier.keeps_old_data
        can_keep = self.pod_volume is None or self.pod_volume.outlives_pod
        return decided or (can_keep and self.cause is Cause.UNKNOWN_ERROR and not self.is_removed)

    @property
    def voters(self) -> int:
        """How many voters there are after the replacement."""
        return StatefulSet(self.stateful_set).replicas - len(self.pods_without_member)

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


Looks = PreflightState

"""The result of the preflight: verdicts for people, and pins for every later step.

A pin is an identity (uid, member id) that is read once, before anything changes. Later steps may only confirm pins: a
name that is looked up again can mean another object (docs/contract.md, Etcd rules).
"""

from datetime import datetime, timedelta
from enum import StrEnum
from typing import Annotated, Any, Self, TypeVar

from pydantic import Field

from replace_etcd.models import Message, Successor
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.phase import Phase
from replace_etcd.models.way_out import WayOut

NOTHING_TO_REPLACE = "nothing is to be replaced: every member answers"
"""The way out of the check that refuses on a healthy cluster."""
REPLICA_RECOMMENDED = "recommended: --drain replica"
"""In the evidence of a plan that would drain the whole node."""
T = TypeVar("T")
IfSet = Annotated[T, Field(exclude_if=lambda value: not value)]
"""Left out of the JSON while it is empty, since every order has the pins. Not for a released field."""


class Verdict(StrEnum):
    """The result of one check."""

    OK = "ok"
    WARN = "warn"
    REFUSE = "refuse"


class Check(Message):
    """One check: what was found, and, if it refuses or warns, the way out."""

    name: str
    verdict: Verdict
    evidence: str
    way_out: str = ""
    """For people: a sentence, with the commands in it."""
    commands: IfSet[list[str]] = []
    """The commands of the way out, in their order, each one line for a shell."""

    @classmethod
    def of(cls, name: str, verdict: Verdict, evidence: str, way_out: WayOut | str = "") -> Self:
        """Return a check whose way out is a sentence, or a sentence and commands."""
        commands = way_out.commands if isinstance(way_out, WayOut) else []
        return cls(name=name, verdict=verdict, evidence=evidence, way_out=str(way_out), commands=commands)


class Member(Message):
    """A member as etcd lists it. Its id is hexadecimal text, because JSON readers do not keep 64 bits."""

    id: str
    name: str = ""
    peer_urls: list[str]
    client_urls: list[str] = []
    learner: bool = False

    @property
    def started(self) -> bool:
        """Whether the member has started: only then it has published its name."""
        return bool(self.name)


class Survivor(Message):
    """A healthy voter, and its pod."""

    pod: str
    pod_uid: str
    member_id: str
    client_urls: list[str] = []


class FlagPlace(Message):
    """The flag `--initial-cluster-state` in the pod template: its JSON pointer, its text, and that with `existing`.

    If a ConfigMap has the flag, the text is its name, `existing` that of a copy, and its key follows the pointer after
    a `#`: a worker of an earlier release, which would make no copy, finds nothing there, and changes nothing.
    """

    pointer: str
    original: str
    existing: str

    @property
    def path(self) -> str:
        """The JSON pointer into the StatefulSet."""
        return self.pointer.partition("#")[0]

    @property
    def config_map_key(self) -> str:
        """The key of the ConfigMap that has the flag; empty if the template has it."""
        return self.pointer.partition("#")[2]


class EtcdctlAccess(Message):
    """How `etcdctl` reaches the member in its own pod: the endpoint, and the files for TLS.

    `{pod}` in the endpoint is the pod's name. `clear` names the variables of the container that would be in the way.
    Where the image has no `env`, the shell clears them (`by_shell`), or `already_set` names the options that they say.
    With `logs_in_as_root` a shell there passes on root's password, which only the container knows.
    """

    endpoint: str
    cacert: str = ""
    cert: str = ""
    key: str = ""
    clear: IfSet[list[str]] = []
    by_shell: IfSet[bool] = False
    already_set: IfSet[list[str]] = []
    logs_in_as_root: IfSet[bool] = False

    def endpoint_in(self, pod: str) -> str:
        """Return the endpoint of a pod's own member."""
        return self.endpoint.replace("{pod}", pod)


class Backup(Message):
    """A PodDisruptionBudget without the fields that a server sets; None if there was none."""

    manifest: dict[str, Any] | None = None


class ReplacementTarget(Message):
    """Every identity that the replacement may touch.

    With `joins_by_itself` the image adds the new member, and `flag` is a text that no edit changes.
    With `is_reconciled` a controller writes StatefulSet and PodDisruptionBudget again whenever they are changed: they
    stay as they are, and the failed pod is deleted instead of evicted.
    `service_to_widen` is the headless Service, if it has to name pods that are not Ready until the end.
    `etcdctl` and `certificate_volumes` are taken from the etcd container; without them the documented ones apply.
    `unread_certificates` are files that etcd's own image cannot show: the utility Pod does.
    `log_path` is the directory of etcd's log on the same volume, if it is not in `data_path`.
    `client_secret` has root's certificate, or its password under the key `client_password_key`, if the etcd pods have
    nothing that may administer etcd: then a client Pod does, which reaches the member of each pod at `client_endpoint`.
    `tolerations` and `pull_secrets` are the failed pod's, which the utility Pod also needs; `node_hostname` is empty
    if the node has no such label. `utility_image` is empty for the image of the settings; `security_contexts` are
    those of the etcd pods, `pod` and `container`, and `pod_fields` are other fields of their template. `image_user` is
    the user that etcd runs as, for a template that forbids root and names no user. `resources` are those with which
    our Pods are admitted. `database_bytes` is the size of the survivors' largest database. A plan has these four
    in `for_steps`.
    `node_uid` is empty if the node was deleted from Kubernetes.
    `node_lease` is when a node that is not Ready last renewed its Lease. `volume_to_leave` is the PersistentVolume that
    only this node can use, if the replica is to start elsewhere on a new one; `utility_node` has the utility Pod then.
    The rest describes what an unfinished replacement or runbook has left: a cordon without a holder
    (`cordon_is_ours`), a utility Pod (`stray_utility_uid`), a member that `is_removed`, and its successor that was
    added and has never started (`added_member_id`). A member that failed after another one was removed is removed
    `follows_earlier_removal`: there is no way back to before the first removal.
    With `keeps_old_data` the cause of the failure is unknown, so the old data stays on the volume until the new member
    has a vote. With `is_proved_wrong` the member answers, and is replaced because the majority has other data.
    """

    user_cluster: str
    replica: str
    ordinal: int
    voters: int
    member_id: str
    member_name: str
    peer_urls: list[str]
    client_urls: list[str]
    was_leader: bool = False
    etcd_version: str
    join_as_learner: bool
    joins_by_itself: IfSet[bool] = False
    is_reconciled: IfSet[bool] = False
    survivors: list[Survivor]
    service_to_widen: IfSet[str] = ""
    stateful_set_uid: str
    container: str
    etcdctl: IfSet[EtcdctlAccess | None] = None
    flag: FlagPlace
    update_strategy: dict[str, Any]
    template_digest: str = ""
    pod_uid: str
    claim: str
    claim_uid: str
    claim_is_exclusive: bool = False
    certificates_secret: str
    certificate_volumes: IfSet[list[dict[str, Any]]] = []
    unread_certificates: IfSet[list[str]] = []
    certificates_needed_for: IfSet[timedelta] = timedelta(0)
    client_secret: IfSet[str] = ""
    client_password_key: IfSet[str] = ""
    client_endpoint: IfSet[str] = ""
    data_path: str
    log_path: IfSet[str] = ""
    node: str
    node_uid: str
    node_hostname: str
    tolerations: list[dict[str, Any]] = []
    pull_secrets: list[dict[str, Any]] = []
    utility_image: IfSet[str] = ""
    security_contexts: IfSet[dict[str, dict[str, Any]]] = {}
    pod_fields: IfSet[dict[str, Any]] = {}
    image_user: IfSet[int] = 0
    resources: IfSet[dict[str, dict[str, str]]] = {}
    database_bytes: IfSet[int] = 0
    node_ready: bool = True
    node_lease: str = ""
    volume_can_move: bool = False
    volume_to_leave: IfSet[str] = ""
    utility_node: IfSet[str] = ""
    cordon_is_ours: bool = False
    stray_utility_uid: str | None = None
    is_removed: bool = False
    added_member_id: IfSet[str] = ""
    follows_earlier_removal: IfSet[bool] = Field(default=False, alias="in_its_turn")
    keeps_old_data: IfSet[bool] = False
    is_proved_wrong: IfSet[bool] = False
    pdb: str
    pdb_uid: str | None
    pdb_mode: str
    drain_mode: str

    @property
    def node_is_deleted(self) -> bool:
        """Whether the node was deleted from Kubernetes, as a cloud does with a machine that is gone."""
        return not self.node_uid

    @property
    def without_node(self) -> Self:
        """The same without what changes if the node is deleted: Kubernetes then deletes its pods, too."""
        changing = ("pod_uid", "node_uid", "node_hostname", "node_lease")
        return self.model_copy(update=dict.fromkeys(changing, ""))

    def as_approved_in(self, approved: Self) -> Self:
        """The same for a comparison with an approved plan: keeping the old data needs no new approval."""
        return self.model_copy(update={"keeps_old_data": self.keeps_old_data and approved.keeps_old_data})

    def allows(self, now: Self) -> bool:
        """Whether a later plan differs at most by its node, which was not Ready and is deleted by then."""
        now = now.as_approved_in(self)
        return self == now or (now.node_is_deleted and self.without_node == now.without_node)


class DrainedPod(Message):
    """A pod on the node, and whether the drain evicts it."""

    namespace: str
    name: str
    uid: str
    evict: bool
    reason: str = ""


class Resume(Successor):
    """Where an unfinished replacement, or a runbook that a person left half done, is continued.

    `step` is the first phase: `protecting` (nothing is removed yet), `cleaning` (the member is removed), `adding` (its
    directory is empty, or the new member is listed) or `restoring` (the new member is a voter). `previous_run_ids` are
    the first runs whose record is taken over: this run restores what they changed. With `alarm_stands` the removed
    member has left an alarm, and etcd refuses writes until it is disarmed.
    """

    step: Phase
    why: str
    backup: Backup | None = None
    new_member_id: str | None = None
    alarm_stands: bool = False


class Plan(Message):
    """The read-only plan: what will be done to which object, and the result of every check."""

    diagnosis: IfSet[EtcdDiagnosis | None] = None
    """None if the preflight ended before it could ask etcd."""
    checks: list[Check]
    actions: list[str]
    drained: list[DrainedPod] = []
    target: ReplacementTarget | None = Field(default=None, alias="pins")
    for_steps: IfSet[dict[str, Any]] = {}
    """Fields of the pins that only describe our Pods, or are measured. An approval binds `target`, and not these."""
    members: list[Member] = []
    resume: Resume | None = None
    silent_seconds: float = 0.0
    """For how long the failed member had not answered at the end of the preflight; 0 if it was not asked."""
    made_at: datetime

    @property
    def refusals(self) -> list[Check]:
        """The checks that refuse."""
        return [check for check in self.checks if check.verdict is Verdict.REFUSE]

    def target_for_steps(self, target: ReplacementTarget) -> ReplacementTarget:
        """Return the pins that the orders carry."""
        return target.model_copy(update=self.for_steps)

    def with_checks(self, checks: list[Check]) -> Self:
        """Return the plan with checks that a later step has made, in place of those with the same names."""
        names = {check.name for check in checks}
        return self.model_copy(update={"checks": [*(c for c in self.checks if c.name not in names), *checks]})

    @property
    def is_needless(self) -> bool:
        """Whether all that refuses is that no member has failed."""
        return [check.way_out for check in self.refusals] == [NOTHING_TO_REPLACE]

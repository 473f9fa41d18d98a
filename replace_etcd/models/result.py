"""The result of a replacement, and its progress."""

from datetime import datetime
from enum import StrEnum

from pydantic import Field

from replace_etcd.models import Message
from replace_etcd.models.cluster_identity import ClusterIdentity
from replace_etcd.models.ending import Quotation
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.internal import Excerpt, Internal
from replace_etcd.models.kept_data import KeptDirectory
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, DrainedPod, Member, Plan
from replace_etcd.models.shown import Shown, is_known
from replace_etcd.models.situation import Situation
from replace_etcd.models.step_words import BOOKKEEPING, doing
from replace_etcd.models.target import IfSet


class Outcome(StrEnum):
    """How a replacement ended."""

    PLANNED = "planned"
    REPLACED = "replaced"
    REFUSED = "refused"
    DECLINED = "declined"
    ROLLED_BACK = "rolled_back"
    CANCELLED = "cancelled"
    LEFT_INCOMPLETE = "left_incomplete"
    INTERRUPTED = "interrupted"
    RECOVERED = "recovered"


class Snapshot(Message):
    """Where a survivor's snapshot is stored, and its verified size, checksum and revision. Never its content."""

    host: str
    path: str
    size: int
    sha256: str
    revision: int
    total_keys: int = 0
    is_in_doubt: Internal[bool] = Field(default=False, alias="typed_is_in_doubt")
    """Whether a worker on another host could not find the file."""

    @property
    def caveat(self) -> str:
        """Words to append to a sentence that names the file, if the file may be gone."""
        return ", if that file still exists" if self.is_in_doubt else ""


class Step(Message):
    """One executed step, as the progress, the result and the audit list it."""

    name: str
    summary: str = ""
    started_at: datetime
    finished_at: datetime
    attempts: int
    note: str = ""
    error: str = ""
    failure: Internal[Failure | None] = Field(default=None, alias="typed_failure")
    """What `error` was rendered from."""
    excerpt: Internal[Excerpt | None] = Field(default=None, alias="typed_excerpt")
    """The excerpt of `note`; of `error` if this step stands for a fleet's replica that has failed."""
    good_news: Internal[str] = Field(default="", alias="typed_news")
    """The message for people, if this step stands for a fleet's replica whose member has recovered."""
    what_was_done: Internal[str] = Field(default="", alias="typed_words")
    """What the step has done. Empty in a step of a release up to 0.4.0, and for a fleet's replica."""
    is_idle: Internal[bool] = Field(default=False, alias="typed_is_idle")
    """Whether the step has found nothing to do."""
    is_rollback: Internal[bool] = Field(default=False, alias="typed_is_rollback")
    """Whether the step is a compensation that a rollback has run. False in releases up to 0.8.0."""

    @property
    def is_news(self) -> bool:
        """Whether the progress shows the step. It hides idle steps and bookkeeping, unless they have failed."""
        is_bookkeeping = self.what_was_done and self.name in BOOKKEEPING
        return bool(self.error) or not (self.is_idle or is_bookkeeping)

    @property
    def words(self) -> str:
        """What the step does, for people. In the run of many replicas, a step is named after its namespace."""
        return self.what_was_done or self._words_up_to_0_4()

    def _words_up_to_0_4(self) -> str:
        """Return the words for a step without `what_was_done`. Two special cases show only in its note or summary."""
        usual = doing(self.name)
        if self.name == "restore_initial_cluster_state" and self.note.rpartition("=")[2] == "new":
            return f"{usual} to new"
        is_check = self.name == "hand_over_member" and self.summary.startswith("checking ")
        return self.summary if is_check else usual


ROLLED_BACK = "the changes of this run are rolled back"
DIFFERENT = "different"
NOT_COMPARED = "not compared"


class EtcdNow(Message):
    """The health of an etcd at the moment at which a run holds or ends."""

    voters: int
    healthy: int
    unasked: IfSet[list[str]] = []
    """The pods whose member may be healthy, but could not be asked."""
    failed: IfSet[dict[str, str]] = {}
    """The state of each pod without a healthy voter, such as "does not answer"."""
    missing: IfSet[list[str]] = []
    """The failed pods that ought to serve: they did before a rollback or after a restart, or a recovery needs them."""
    failure: Internal[Failure | None] = Field(default=None, alias="typed_failure")
    """Why the failed members are down, with the next step of `diagnose`; only from a step that has diagnosed them."""
    writes: Internal[str] = Field(default="", alias="typed_writes")
    """Whether etcd takes writes, in the words of `models/writes.py`. Empty in releases up to 0.7.0."""
    departed: Internal[list[str]] = Field(default=[], alias="typed_departed")
    """The pods for which etcd lists no voter."""
    has_unread_list: Internal[bool] = Field(default=False, alias="typed_has_unread_list")
    """Whether the member list could not be read, so that `departed` is not known."""
    data: IfSet[str] = ""
    """`DIFFERENT` or `NOT_COMPARED` if a comparison has not shown equal data. The `healthy` voters then only serve."""

    @property
    def tolerance(self) -> int:
        """How many more voters may fail; negative without a quorum."""
        return self.healthy - self.voters // 2 - 1

    def __str__(self) -> str:
        if self.data:
            return f"{self.healthy} of {self.voters} voters serve, but their data is {self.data}"
        state = f"{self.healthy} of {self.voters} voters {'is' if self.healthy == 1 else 'are'} healthy"
        if self.unasked and not self.healthy:
            return f"etcd's health is unknown: {', '.join(self.unasked)} could not be asked"
        if self.unasked:
            return f"{state}, and {', '.join(self.unasked)} could not be asked"
        if self.tolerance < 0:
            return f"etcd has no quorum: {state}"
        margin = (
            f"{self.tolerance} more may fail" if self.tolerance else "one more failure would lose the quorum"
        )
        return f"{state}; {margin}"


def achieved_by_rollback(etcd: EtcdNow | None, *, is_anything_left: bool) -> str:
    """Say that everything is restored only if etcd was observed to serve as before, and nothing is left."""
    is_observed = etcd is not None and not (etcd.unasked or etcd.has_unread_list)
    if etcd and is_observed and etcd.tolerance >= 0 and not (etcd.missing or is_anything_left):
        return "everything is restored"
    return ROLLED_BACK


class ReplacementResult(Shown):
    """The result of `ReplaceEtcdReplica`. If the workflow fails, its error has this model as the only detail."""

    outcome: Outcome
    user_cluster: str
    replica: str | None = None
    old_member_id: str | None = None
    new_member_id: str | None = None
    reason: str = ""
    excerpt: Internal[Excerpt | None] = Field(default=None, alias="typed_excerpt")
    restored: list[str] = []
    """The changes that the run has undone."""
    left: list[str] = []
    """The changes and objects that remain in the cluster."""
    leftovers: Internal[list[Failure]] = Field(default=[], alias="typed_left")
    """What `left` was rendered from."""
    kept: IfSet[list[KeptDirectory]] = []
    """The data that this run has set aside on the volumes. Nothing has to be done about it."""
    is_good_news: Internal[bool] = Field(default=False, alias="typed_good_news")
    """Whether the run of many replicas has found none that needs a replacement, and has nothing else to report."""
    cancel_requested: bool = False
    approved_by: str | None = None
    steps: list[Step] = []
    members: list[Member] = []
    snapshot: Snapshot | None = None
    resumed_from: Phase | None = None
    plan: Plan | None = None
    etcd: IfSet[EtcdNow | None] = None
    situation: IfSet[Situation | None] = None

    @property
    def outcome_to_act_on(self) -> Outcome:
        """The outcome on which a worker decides. An unknown outcome of a newer release counts as the worst."""
        return self.outcome if is_known(self.outcome) else Outcome.LEFT_INCOMPLETE

    def quoted_in(self, message: str) -> Quotation:
        """Return a message that ends with the reason, such as the run's error, with the excerpt shifted to match."""
        if self.excerpt is None:
            return Quotation(message, None)
        start, end = self.excerpt
        before = len(message) - len(self.reason)
        return Quotation(message, (0 if before else start, before + end))


def one_line(reason: str) -> str:
    """Join a reason of several lines into one line, with semicolons."""
    return "; ".join(reason.replace(":\n", ": ").splitlines())


class Overview(Message):
    """The part of a run's progress that only the command line's text needs. It is no part of `--json` or of the API."""

    changes: list[str] = []
    """What the run will do, each a clause that follows "will"."""
    findings: list[Check] = []
    """While the run of many replicas waits for approval: the warnings and refusals of their plans."""
    running: dict[str, str] = {}
    """For the run of many replicas: the run id of each running replacement, by its workflow id."""


class Progress(Shown):
    """The answer to the query `progress`. `reason` says why the replacement waits, or why it ended.

    `diagnosis` is that of the first plan. `cluster`, `verdicts`, `actions` and `drained` are those of the latest plan.
    """

    phase: Phase
    outcome: Outcome | None = None
    steps: list[Step] = []
    current: str | None = None
    current_since: datetime | None = None
    waiting_for: str | None = None
    waiting_since: datetime | None = None
    choices: list[str] = []
    deadline: datetime | None = None
    reason: str = ""
    cluster: IfSet[ClusterIdentity | None] = None
    diagnosis: IfSet[EtcdDiagnosis | None] = None
    verdicts: list[Check] = []
    actions: list[str] = []
    drained: list[DrainedPod] = []
    needs_token: IfSet[list[str]] = []
    """The choices that the run accepts only through the HTTP API or its pages."""
    confirm: IfSet[str] = ""
    """The name that the approval of a recovery has to repeat."""
    rejected_signal: IfSet[str] = ""
    """Why the last answer that came as a signal was not accepted."""
    overview: IfSet[Overview | None] = None
    etcd: IfSet[EtcdNow | None] = None
    """etcd's health when the run began to hold, or ended."""
    situation: IfSet[Situation | None] = None

"""The record of a replacement: a ConfigMap in the namespace of the etcd that is being replaced.

It is the lock, the fence, and what a person reads when Temporal is gone.
"""

from datetime import datetime
from typing import Self

from pydantic import Field

from replace_etcd.models import Successor
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup, ReplacementTarget
from replace_etcd.models.result import Outcome

RECORD = "record.json"
BY_HAND = "what-to-do-by-hand.txt"
# A person who continues with kubectl writes a name under this key, and no attempt of any run changes anything then.
TAKEN_BY_HAND = "taken-over-by-hand"
# Before the id of a namespace, which stands for the id of a Temporal cluster that this worker's token may not read.
NAMESPACE_ID = "namespace "


def may_be_same_temporal(one: str, other: str) -> bool:
    """Whether two ids can mean one Temporal cluster: they are equal, or of different kinds."""
    return one == other or one.startswith(NAMESPACE_ID) != other.startswith(NAMESPACE_ID)


class Record(Successor):
    """Who replaces which member, how far it is, and until when its newest attempt may send changes.

    `furthest` is the furthest phase, which a hold or a compensation does not lower. `target` and `backup` are what a
    later run, the janitor or a person needs to restore everything. If the janitor has the record, `interrupted_...` is
    the run whose changes it restores, which people and the audit know.
    """

    temporal_cluster_id: str
    temporal_namespace: str
    workflow_id: str
    first_run_id: str
    run_id: str
    generation: int
    phase: Phase
    furthest: Phase = Phase.PREFLIGHT
    attempt: str = ""
    attempt_number: int = 1
    until: datetime
    started_at: datetime
    updated_at: datetime
    replica: str
    node: str
    member_id: str
    target: ReplacementTarget | None = Field(default=None, alias="pins")
    backup: Backup | None = None
    new_member_id: str | None = None
    interrupted_workflow_id: str = ""
    interrupted_run_id: str = ""
    outcome: Outcome | None = None
    reason: str = ""
    by_hand: str = ""
    taken_by_hand: str = ""

    @property
    def chain(self) -> tuple[str, str, str, str]:
        """The workflow, over all its resets, in the Temporal that runs it."""
        return (self.temporal_cluster_id, self.temporal_namespace, self.workflow_id, self.first_run_id)

    def belongs_to(self, temporal: str, namespace: str, workflow_id: str, first_run_id: str) -> bool:
        """Whether it is the record of this workflow; the worker's token may have changed since it was written."""
        known = (self.temporal_namespace, self.workflow_id, self.first_run_id)
        same = may_be_same_temporal(self.temporal_cluster_id, temporal)
        return same and known == (namespace, workflow_id, first_run_id)

    def to_data(self) -> dict[str, str]:
        """Return the data of the ConfigMap: one key for programs, one for people, one with which people take over."""
        taken = {TAKEN_BY_HAND: self.taken_by_hand} if self.taken_by_hand else {}
        for_people = {"by_hand", "taken_by_hand"}
        return {RECORD: self.model_dump_json(exclude=for_people, indent=1), BY_HAND: self.by_hand} | taken

    @classmethod
    def from_data(cls, data: dict[str, str]) -> Self:
        """Read the record from the data of a ConfigMap."""
        for_people = {"by_hand": data.get(BY_HAND, ""), "taken_by_hand": data.get(TAKEN_BY_HAND, "")}
        return cls.model_validate_json(data[RECORD]).model_copy(update=for_people)

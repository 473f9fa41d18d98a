"""The inputs and results of the steps of a repair.

A *stale* pod has to restart after an edit of the pod template.
"""

from pydantic import Field

from replace_etcd.models.recovery_steps import RecoveryInput
from replace_etcd.models.repair import Edit
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.models.target import IfSet


class ChangeInput(RecoveryInput):
    """One edit of the StatefulSet."""

    edits: list[Edit]
    suspended: list[Edit]
    """All suspensions that are in effect after this edit."""
    restarted: list[str] = []
    """The pods that have to restart even if they have the new template."""
    only_if_healthy: bool = False
    """Whether the edits end the suspensions, and so are left out unless every member serves."""
    is_pause_stated: IfSet[bool] = False
    """Whether a person has stated that the tools which would revert the edit are paused."""


class TemplateChanged(StepResult):
    """The result of an edit: the template's new revision, and the pods that have to restart for it."""

    edits: list[Edit] = []
    revision: str = ""
    """Empty if the edit was left out, because etcd is not healthy."""
    stale: dict[str, str] = {}
    """By name, the UID of each pod that has to restart, in the order of the restarts."""


class RestartInput(RecoveryInput):
    """The input of the restarts after one edit."""

    revision: str
    stale: dict[str, str]
    failed: list[str] = []
    """The pods that the edit is to cure."""
    together: bool = False


class MemberRestartInput(RestartInput):
    """The input of the restart of one serving member."""

    pod: str


class Restarted(StepResult):
    """The result of restarts: the pods that were restarted, and the pods that still have to restart."""

    pods: list[str] = []
    served: list[str] = []
    """Those of the pods whose members have served afterwards."""
    departed: list[str] = []
    """The pods whose preStop hooks have removed their members."""
    next_to_restart: list[str] = Field(default=[], alias="serving")
    """The stale pods that may restart one at a time."""


class Resumed(LeftInPlace):
    """The edits that a step has undone. With `is_halted`, the update strategy has to stay `OnDelete`."""

    edits: list[Edit] = []
    is_halted: bool = False


class MemberInput(RecoveryInput):
    """The input of a step on one member."""

    pod: str


class CompactionDone(StepResult):
    """The result of the compaction: the pods of the serving members, with the leader last."""

    pods: list[str]


class Defragmented(StepResult):
    """The size of a member's database after its defragmentation, or `why_not` if it was not defragmented."""

    pod: str
    size: int
    why_not: str = ""
    is_dangerous: IfSet[bool] = False
    """Whether `why_not` is a danger to the member or its clients, which a higher quota avoids."""
    is_needless: IfSet[bool] = False
    """Whether the member was left alone because almost all of its database is in use."""

"""The Temporal activities, in the folders that `workflows/` has. No file of activities imports another.

Each folder's `__init__.py` says what its files do, and lists their classes for `worker.py`. `fleet.py` stands alone.

Every step that changes the cluster observes, acts if needed, and observes again, so it is safe to retry. It makes its
changes inside `fenced`, so that a stale attempt changes nothing (replace_etcd/kubernetes/record/fence.py). With
`defer=True`, an attempt may postpone its write to the record until its first change.
"""

from replace_etcd.etcd.survivors import Survivors
from replace_etcd.etcd.template import StatefulSetTemplate
from replace_etcd.recovery import for_recovery
from replace_etcd.runs.toolbox import Toolbox


class Activities:
    """A group of steps, with the tools that `worker.py` passes to each group."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)
        self._template = StatefulSetTemplate(tools)


class RecoveryActivities(Activities):
    """A group of steps of a recovery. Its tools name the recovery's record, because a replacement may have one, too."""

    def __init__(self, tools: Toolbox) -> None:
        super().__init__(for_recovery(tools))

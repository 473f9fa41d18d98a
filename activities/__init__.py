"""The Temporal activities that are the steps of a replacement, one module for each thing acted on.

Every step that changes the cluster observes, acts if needed, and observes again, so it is safe to retry. Its changes
are also fenced (replace_etcd/record/fence.py), so that a stale attempt changes nothing.
"""

from replace_etcd.etcd.survivors import Survivors
from replace_etcd.etcd.template import StatefulSetTemplate
from replace_etcd.recovery import for_recovery
from replace_etcd.toolbox import Toolbox


class Activities:
    """A group of steps, with the tools that `worker.py` passes to each group."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)
        self._template = StatefulSetTemplate(tools)


class RecoveryActivities(Activities):
    """A group of steps of a recovery, which has a record of its own."""

    def __init__(self, tools: Toolbox) -> None:
        super().__init__(for_recovery(tools))

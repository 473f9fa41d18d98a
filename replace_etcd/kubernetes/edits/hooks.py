"""Takes preStop hooks out of the pod template together with the edit of the flag, and puts them back with it; no I/O.

The new member's pod is restarted once, to get the original flag, and a hook that removes the member would undo the
replacement at that moment. A pod runs the hook of its own spec, so the pod that is created during the edit has none.
"""

from replace_etcd.cluster import Object, Patch
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.shapes.pod_template import read_pointer
from replace_etcd.models.flag import FlagPlace


def suspend_hooks(flag: FlagPlace, found: Object | None = None) -> Patch:
    """Return the operations that take the hooks out; given the StatefulSet, only those that it has as planned."""
    return [
        added(pointer, flag.without_hook(pointer))
        for pointer, lifecycle in flag.lifecycles.items()
        if found is None or read_pointer(found, pointer) == lifecycle
    ]


def restore_hooks(flag: FlagPlace, found: Object | None = None) -> Patch:
    """Return the operations that put the hooks back; given the StatefulSet, not where somebody else has edited them."""
    return [
        added(pointer, lifecycle)
        for pointer, lifecycle in flag.lifecycles.items()
        if found is None or read_pointer(found, pointer) == flag.without_hook(pointer)
    ]

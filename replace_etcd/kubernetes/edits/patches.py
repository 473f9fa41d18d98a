"""JSON patches that apply only to the version that was read, for objects that others write as well.

Controllers and kubelets write the status all the time, which changes the resourceVersion. A failed `test` of it answers
422, and so does any other refused patch. So after a 422 the object is read again, and if its version has changed, the
patch is computed anew.
"""

from collections.abc import Callable
from typing import Protocol

from replace_etcd.cluster import Kind, Object, Patch
from replace_etcd.errors import Forbidden, Invalid
from replace_etcd.toolbox import Toolbox

TRIES = 8
TOUCHED = "replace-etcd/touched"
Change = Callable[[Object | None], Patch]


class ChangePermit(Protocol):
    """The right to change things, checked right before each change; an attempt that holds the record has it."""

    async def check_before_change(self) -> None:
        """Raise if another attempt has the right now; otherwise the change counts as under way."""

    def settled(self) -> None:
        """Say that the change was answered."""

    @property
    def nothing_under_way(self) -> bool:
        """Whether no change can still take effect."""


def tested(path: str, value: object) -> dict[str, object]:
    """Return the operation that fails unless the value is there."""
    return {"op": "test", "path": path, "value": value}


def replaced(path: str, value: object) -> dict[str, object]:
    """Return the operation that replaces a value."""
    return {"op": "replace", "path": path, "value": value}


def added(path: str, value: object) -> dict[str, object]:
    """Return the operation that sets a value that may be missing."""
    return {"op": "add", "path": path, "value": value}


def touch(found: Object) -> dict[str, object]:
    """Return an operation that changes the resourceVersion and nothing else of importance."""
    annotations = {**(found["metadata"].get("annotations") or {}), TOUCHED: "1"}
    return {"op": "add", "path": "/metadata/annotations", "value": annotations}


def untouch(found: Object) -> Patch:
    """Return the patch that removes the annotation of `touch`."""
    if TOUCHED not in (found["metadata"].get("annotations") or {}):
        return []
    return [{"op": "remove", "path": "/metadata/annotations/" + TOUCHED.replace("/", "~1")}]


async def guarded_patch(
    tools: Toolbox,
    permit: ChangePermit,
    kind: Kind,
    name: str,
    namespace: str | None,
    *,
    change: Change,
    found: Object | None = None,
) -> Object | None:
    """Apply the patch that `change` returns for the object, if any; return the object as it is then.

    `change` gets None if there is no object. It may raise: nothing has been sent then. An object that was `found` just
    now is not read first.
    """
    tries = TRIES
    found = found or await tools.cluster.get(kind, name, namespace)
    while True:
        operations = change(found)
        if found is None or not operations:
            return found
        version = found["metadata"]["resourceVersion"]
        await permit.check_before_change()
        try:
            guard = tested("/metadata/resourceVersion", version)
            patched = await tools.cluster.patch(kind, name, namespace, [guard, *operations])
        except Invalid:
            permit.settled()  # the refused patch has changed nothing
            tries -= 1
            found = await tools.cluster.get(kind, name, namespace)
            if not tries or (found is not None and found["metadata"]["resourceVersion"] == version):
                raise
        except Forbidden:
            permit.settled()
            raise
        else:
            permit.settled()
            return patched

"""Detects an upgrade or another change of a user cluster from the conditions of its OnPremUserCluster; no I/O.

The user cluster's controllers rewrite the StatefulSet during an upgrade, and their conditions are not fully documented.
So several signs count, and the evidence names each: the kstatus convention (`Reconciling` is true), `Ready` being false
for a reason such as an upgrade, and a generation that the controller has not observed
(https://github.com/kubernetes-sigs/cli-utils/blob/master/pkg/kstatus/README.md).
"""

import re
from typing import Any

from replace_etcd.cluster import Object

# Words that indicate a change in progress, in the type of a true condition or in the reason of a false `Ready`.
WORK = re.compile(
    r"(reconcil|upgrad|updat|progress|creat|delet|terminat|provision|install|migrat|resiz|rotat|rolling)",
    re.IGNORECASE,
)
UNDER_WAY = re.compile(rf"{WORK.pattern}\w*ing$|in_?progress$", re.IGNORECASE)


def work_under_way(owner: Object) -> list[str]:
    """Return every sign that an upgrade, a change or a deletion is under way."""
    metadata, status = owner["metadata"], owner.get("status") or {}
    signs = []
    if metadata.get("deletionTimestamp"):
        signs.append(f"it is being deleted since {metadata['deletionTimestamp']}")
    seen, wanted = status.get("observedGeneration"), metadata.get("generation")
    if seen is not None and wanted is not None and seen < wanted:
        signs.append(f"its controller has observed generation {seen}, not yet {wanted}")
    return signs + [_text(condition) for condition in _conditions(owner) if _is_work(condition)]


def unclear_conditions(owner: Object) -> list[str]:
    """Return the conditions that neither show nor rule out a change: Unknown, or not Ready for another reason."""
    conditions = _conditions(owner)
    if not conditions:
        return ["it reports no conditions"]
    return [
        _text(c)
        for c in conditions
        if not _is_work(c) and (c.get("status") == "Unknown" or (_is_ready(c) and c.get("status") != "True"))
    ]


def _is_work(condition: Object) -> bool:
    kind, value = condition["type"], condition.get("status")
    reason = condition.get("reason") or ""
    if value == "True":
        return bool(UNDER_WAY.search(kind))
    return _is_ready(condition) and bool(WORK.search(reason)) and not re.search(r"(fail|error)", reason, re.I)


def _is_ready(condition: Object) -> bool:
    return str(condition["type"]).lower() in ("ready", "available", "clusterrunning")


def _conditions(owner: Object) -> list[dict[str, Any]]:
    return (owner.get("status") or {}).get("conditions") or []


def _text(condition: Object) -> str:
    parts = [
        f"{condition['type']} is {condition.get('status')}",
        condition.get("reason"),
        condition.get("message"),
    ]
    return ": ".join(part for part in parts if part)[:300]

"""Leaves out of a stored event what a run's summary, or its line of the list, does not read. No I/O.

Most of a run's bytes are the checks that have passed, and reading them as models would take most of an export's time.
"""

from collections.abc import Callable
from typing import Any

from replace_etcd.models.audit import EventKind
from replace_etcd.models.step_words import STEP_WORDS

Abridgement = Callable[[str, dict[str, Any]], dict[str, Any]]
"""Takes the kind of an event and its data."""
OF_A_STEP = ("name", "started_at", "finished_at", "attempts", "acted_as", "is_idle")
"""The ends of the names, because an internal field has a prefix."""
LISTS = ("checks", "members")


def for_list(_kind: str, data: dict[str, Any]) -> dict[str, Any]:
    """Return the data of an event without the run's result and situation."""
    return {key: value for key, value in data.items() if key not in ("result", "situation", "found")}


def for_summary(kind: str, data: dict[str, Any]) -> dict[str, Any]:
    """Return the data of an event without some of the fields that leave the summary as it is."""
    match kind, data:
        case EventKind.STEP, {"name": name} if name in STEP_WORDS and not (data.get("error") or "by" in data):
            evidence = {key: value for key, value in data.get("evidence", {}).items() if key not in LISTS}
            return {key: data[key] for key in data if key.endswith(OF_A_STEP)} | {"evidence": evidence}
        case EventKind.PLANNED, {"plan": {"pins": dict(), "diagnosis": {"failed": [_, *_]}} as plan}:
            # The checks are the evidence only if the diagnosis has none.
            return data | {"plan": plan | {"checks": [], "actions": [], "members": []}}
        case EventKind.ASKED, _:
            return data | {"situation": None}
    return data

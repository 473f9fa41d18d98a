"""Says what to pause and what else to change if a tool owns the StatefulSet, because it would undo a repair. No I/O."""

import json
from collections.abc import Sequence

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.quoting import has_password
from replace_etcd.kubernetes.edits.field_owners import appliers
from replace_etcd.kubernetes.shapes.charts import BELOW_ETCD, helm_release_of, is_subchart, values_for
from replace_etcd.models.repair import Edit
from replace_etcd.models.way_out import WayOut


def healers_of(stateful_set: Object) -> str:
    """Return what is known to revert an edit by itself, each with the way to pause it."""
    owners = stateful_set["metadata"].get("ownerReferences") or []
    healers = [f"the controller of {each['kind']} {each['name']}" for each in owners]
    return " and ".join([*healers, *(f"{tool} ({pause})" for tool, _, pause in appliers(stateful_set))])


def what_to_pause(stateful_set: Object) -> str:
    """Return a clause that follows "will"; empty if there is nothing to pause."""
    healers = healers_of(stateful_set)
    return f"hold if its edit is reverted, so first pause {healers}" if healers else ""


def way_to_pause(stateful_set: Object) -> WayOut:
    """Return the remedy for an edit that was reverted."""
    healers = healers_of(stateful_set) or "whatever applies the StatefulSet"
    return WayOut.of(f"pause {healers}, or make the change in its source")


def what_makes_it_last(stateful_set: Object, container: Object, edits: Sequence[Edit], change: str) -> str:
    """Return a clause that follows "will"; empty if nothing owns the StatefulSet."""
    owners = stateful_set["metadata"].get("ownerReferences") or []
    sources = [f"{each['kind']} {each['name']}" for each in owners]
    sources += [f"the source that {tool} applies" for tool, _, _ in appliers(stateful_set)]
    sources += [f"the Helm release {release}"] if (release := helm_release_of(stateful_set)) else []
    if not (sources and edits):
        return ""
    values = {} if owners else values_for(stateful_set, container, edits)
    if not values or has_password(values):
        return f"keep {change} only if {sources[0]} gets the same change"
    note = f" ({BELOW_ETCD})" if is_subchart(stateful_set, container) else ""
    return f"keep {change} only if {sources[0]} gets these values{note}: {json.dumps(values, separators=(',', ':'))}"

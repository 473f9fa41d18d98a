"""Says what else has to change if a tool owns the StatefulSet, because that tool would undo a remedy. No I/O."""

from collections.abc import Mapping

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.edits.field_owners import appliers
from replace_etcd.kubernetes.shapes.charts import Setting, chart_of, helm_release_of


def at_the_source(stateful_set: Object, container: Object, settings: Mapping[Setting, str]) -> str:
    """Return one clause that names the owner and the values to change there; empty if nothing owns the object."""
    chart = chart_of(stateful_set, container)
    values = [chart.values[each].format(value) for each, value in settings.items() if each in chart.values]
    change = "make the same change"
    if values and len(values) == len(settings):
        change = f"set {' and '.join(values)}"
    note = f" ({chart.note})" if values and chart.note else ""
    if owners := stateful_set["metadata"].get("ownerReferences"):
        return f"{owners[0]['kind']} {owners[0]['name']} owns the StatefulSet, and may undo this: make the change there"
    for tool, _, pause in appliers(stateful_set):
        undoes = f"{tool} applies the StatefulSet, and would undo this"
        return f"{undoes}: pause it ({pause}), and {change} in its source{note}"
    if release := helm_release_of(stateful_set):
        return f"an upgrade of the Helm release {release} would undo this: {change} in its values{note}"
    return ""

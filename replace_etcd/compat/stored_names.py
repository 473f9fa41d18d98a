"""Reads the small values that releases up to 0.4.0 have put into a name, a summary or a heartbeat.

The models use this module, so it imports none of them.
"""

_UNNAMED_NODE = "the node of "
_NOTIFIED = "told: "
_GIVEN_UP = " gave up: "


def words_of_step(name: str, summary: str, note: str, usual: str) -> str:
    """Return what a step has done: its `usual` words, unless its summary or its note shows a special case."""
    if name == "restore_initial_cluster_state" and note.rpartition("=")[2] == "new":
        return f"{usual} to new"
    return summary if name == "hand_over_member" and summary.startswith("checking ") else usual


def volume_of_unnamed_node(name: str) -> str:
    """Return the PersistentVolume by which a lost node is described; empty for the name of a node."""
    return name.removeprefix(_UNNAMED_NODE) if name.startswith(_UNNAMED_NODE) else ""


def first_user_cluster(names: str) -> str:
    """Return the first of the user clusters after which a finding of many replicas is named."""
    return names.partition(",")[0]


def notified_receivers(heartbeat: str) -> dict[str, str]:
    """Return each receiver that a notification is done with, and its error if it was given up."""
    entries = heartbeat.removeprefix(_NOTIFIED).split(", ") if heartbeat.startswith(_NOTIFIED) else []
    return dict(each.partition(_GIVEN_UP)[::2] for each in entries if each)

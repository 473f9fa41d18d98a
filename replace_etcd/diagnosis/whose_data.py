"""The commands by which a person chooses whose data is right, before a replacement or after it. No I/O."""

from collections.abc import Mapping, Sequence

from replace_etcd.models.commands import ours
from replace_etcd.models.way_out import WayOut


def way_to_decide(
    namespace: str,
    stateful_set: str,
    outsiders: Sequence[str],
    survivor: str,
    *,
    described: Sequence[str] = (),
    client_secret: str = "",
    start_options: Mapping[str, str] | None = None,
) -> WayOut:
    """Return one command for each choice: the data of one of the `outsiders`, or that of the majority with `survivor`.

    The commands exclude each other, and each is refused once another has finished.
    """
    etcd = {"user_cluster": namespace, "stateful_set": stateful_set}
    recoveries = [ours("recover", **etcd, source=pod, client_secret=client_secret) for pod in outsiders]
    replacement = ours("start", **etcd, source=survivor, client_secret=client_secret, **start_options or {})
    sides = f": {', or '.join(described)}" if described else ""
    sentence = (
        f"decide whose data is right{sides}. Run only one of these commands. `recover` restores the data of"
        f" {' or '.join(outsiders)} on every member, and `start` keeps the majority's data. Where the volume allows it,"
        " each sets the other data aside"
    )
    return WayOut.of(sentence, *recoveries, replacement)


def way_to_bring_back(namespace: str, stateful_set: str, source: str) -> WayOut:
    """Return the recovery from data that a run has kept. `source` is POD/PATH."""
    sentence = "to restore that data in place of the present data, or with --dry-run to compare the two"
    return WayOut.of(
        sentence, ours("recover", user_cluster=namespace, stateful_set=stateful_set, source=source)
    )

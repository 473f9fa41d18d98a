"""The commands by which a person chooses whose data is right, before a replacement or after it. No I/O."""

from collections.abc import Mapping, Sequence

from replace_etcd.models.commands import ours
from replace_etcd.models.kept_data import KeptDirectory
from replace_etcd.models.remedy import Remedy


def remedy_to_decide(
    namespace: str,
    stateful_set: str,
    outsiders: Sequence[str],
    survivor: str,
    *,
    described: Sequence[str] = (),
    client_secret: str = "",
    start_options: Mapping[str, str] | None = None,
) -> Remedy:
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
    return Remedy.of(sentence, *recoveries, replacement)


def remedy_to_bring_back(namespace: str, stateful_set: str, kept: KeptDirectory) -> Remedy:
    """Return the recovery from data that a run has kept."""
    sentence = f"to restore {kept} in place of the present data, or with --dry-run to compare the two"
    return Remedy.of(
        sentence, ours("recover", user_cluster=namespace, stateful_set=stateful_set, source=kept.source)
    )


def remedy_to_delete_kept_data(namespace: str, stateful_set: str) -> Remedy:
    """Return the run that lists all kept data in its plan, and deletes that data after an approval."""
    command = ours("recover", user_cluster=namespace, stateful_set=stateful_set, delete_old_data=True)
    return Remedy.of("to delete all kept data, after a plan that lists it", command)


def uses_of_kept_data(namespace: str, stateful_set: str, kept: Sequence[KeptDirectory]) -> list[Remedy]:
    """Return what `--verbose` adds about kept data. None of these commands is a next action."""
    restores = [remedy_to_bring_back(namespace, stateful_set, data) for data in kept]
    return [*restores, remedy_to_delete_kept_data(namespace, stateful_set)] if kept else []

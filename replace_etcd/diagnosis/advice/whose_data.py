"""Builds the commands with which a person chooses whose data is right, and restores or deletes kept data. No I/O."""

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
    start_options: Mapping[str, str | bool] | None = None,
) -> Remedy:
    """Return one command for each choice: the data of the majority with `survivor`, or that of one of the `outsiders`.

    The commands exclude each other, and each is refused once another has finished.
    """
    etcd = {"user_cluster": namespace, "stateful_set": stateful_set}
    recoveries = [ours("recover", **etcd, source=pod, client_secret=client_secret) for pod in outsiders]
    replacement = ours("start", **etcd, source=survivor, client_secret=client_secret, **start_options or {})
    return Remedy.of(
        "decide whose data is right, and run only one of these commands", replacement, *recoveries
    ).because(
        f"the choice is between {' and '.join(described)}" if described else "",
        "`start` keeps the majority's data",
        f"`recover` restores the data of {' or '.join(outsiders)} on every member",
        "where the volume allows it, each command sets the other data aside",
    )


def remedy_to_give_up(survivor: str) -> Remedy:
    """Return the choice of a person who accepts that the old data is deleted without a proof."""
    choice = f"start again with --source {survivor}, but only if you want to give that data up"
    return Remedy.of(choice, while_held=f"abandon this run and {choice}")


def remedy_to_bring_back(namespace: str, stateful_set: str, kept: KeptDirectory) -> Remedy:
    """Return the recovery from data that a run has kept."""
    command = ours("recover", user_cluster=namespace, stateful_set=stateful_set, source=kept.source)
    remedy = Remedy.of(f"restore {kept} in place of the present data, only if you need that data", command)
    return remedy.otherwise("with --dry-run, that command only compares the two")


def remedy_to_delete_kept_data(namespace: str, stateful_set: str) -> Remedy:
    """Return the run that lists all kept data in its plan, and deletes that data after an approval."""
    command = ours("recover", user_cluster=namespace, stateful_set=stateful_set, delete_old_data=True)
    return Remedy.of("delete all kept data once you no longer need it, after a plan that lists it", command)


def uses_of_kept_data(namespace: str, stateful_set: str, kept: Sequence[KeptDirectory]) -> list[Remedy]:
    """Return what `--verbose` adds about kept data. None of these commands is a next action."""
    restores = [remedy_to_bring_back(namespace, stateful_set, data) for data in kept]
    return [*restores, remedy_to_delete_kept_data(namespace, stateful_set)] if kept else []

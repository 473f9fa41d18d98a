"""The commands by which a person chooses whose data is right, before a replacement or after it. No I/O."""

import shlex
from collections.abc import Sequence

from replace_etcd.models.way_out import WayOut


def way_to_decide(
    namespace: str,
    stateful_set: str,
    outsiders: Sequence[str],
    survivor: str,
    *,
    described: Sequence[str] = (),
    client_secret: str = "",
    start_options: Sequence[str] = (),
) -> WayOut:
    """Return one command for each choice: the data of one of the `outsiders`, or that of the majority with `survivor`.

    The commands exclude each other, and each is refused once another has finished.
    """
    secret = ["--client-secret", client_secret] if client_secret else []
    recoveries = [_command("recover", namespace, stateful_set, pod, *secret) for pod in outsiders]
    replacement = _command("start", namespace, stateful_set, survivor, *secret, *start_options)
    sides = f": {', or '.join(described)}" if described else ""
    sentence = (
        f"decide whose data is right{sides}. Run only one of these commands. `recover` restores the data of"
        f" {' or '.join(outsiders)} on every member, and `start` keeps the majority's data. Where the volume allows it,"
        " each sets the other data aside"
    )
    return WayOut(sentence=sentence, commands=[*recoveries, replacement])


def way_to_bring_back(namespace: str, stateful_set: str, source: str) -> WayOut:
    """Return the recovery from data that a run has kept. `source` is POD/PATH."""
    sentence = "to restore that data in place of the present data, or with --dry-run to compare the two"
    return WayOut(sentence=sentence, commands=[_command("recover", namespace, stateful_set, source)])


def _command(name: str, namespace: str, stateful_set: str, source: str, *options: str) -> str:
    etcd = ["--user-cluster", namespace, "--stateful-set", stateful_set]
    return shlex.join(["replace-etcd", name, *etcd, "--source", source, *options])

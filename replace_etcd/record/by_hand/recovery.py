"""The text in the record of a recovery: the state of the cluster, and how to continue if the run is gone. No I/O."""

import shlex

from replace_etcd.kubernetes.edits.stopped_pod import FINALIZER
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.models.phase import IRREVERSIBLE, Phase
from replace_etcd.models.record import Record
from replace_etcd.models.result import one_line
from replace_etcd.record.by_hand.shell import remark
from replace_etcd.settings import Settings

BEFORE = (
    "Every member still has its old data. The members and their clients may be scaled to 0; the annotation"
    " replace-etcd/replicas-before-restore has their sizes. The next run first puts everything back."
)
BLOCKED = "A data directory may have the directory `proxy`, which keeps etcd from starting. The next run deletes it."
SWITCHING = (
    "Some volumes may have the old data and some the new. DO NOT scale the StatefulSet up: the members would belong to"
    " different clusters. The next run finishes the switch."
)
AFTER = "The data is switched on every volume. The next run starts the members, and then their clients."
ADDING = (
    "Nothing is restored, and the voters keep running. The other pods may be kept stopped by the finalizer"
    f" {FINALIZER}, and a new voter may run in a Pod of ours: do not delete either. The next run undoes that,"
    " and adds the missing members."
)


def recovery_instructions(record: Record, settings: Settings) -> str:
    """Return the instructions for the record's phase, as a shell script with comments."""
    target = record.recovery
    assert target is not None  # noqa: S101 - the record is that of a recovery
    namespace = target.user_cluster
    name = target.stateful_set
    state = SWITCHING if record.furthest is Phase.SWITCHING else AFTER
    resume = ["replace-etcd", "--local", "recover", "--user-cluster", namespace, "--stateful-set", name]
    lines = [
        remark(f"{name} of {namespace} is being recovered; phase: {record.phase.value}."),
        *([remark(one_line(record.reason))] if record.reason else []),
        remark(state if record.furthest in IRREVERSIBLE else ADDING if target.addition else BEFORE),
        *([remark(BLOCKED)] if target.pods_to_block and record.furthest is Phase.STOPPING else []),
        remark("If this run and its Temporal are gone, continue from any machine with a kubeconfig:"),
        shlex.join([*resume, "--take-over", "the run is gone"]),
    ]
    if record.furthest in IRREVERSIBLE and record.furthest is not Phase.SWITCHING:
        lines.append(remark("Or, once etcd is healthy, start its clients yourself and delete this record:"))
        lines += [
            f"# {kubectl(each.namespace, 'scale', each.kind.lower(), each.name, f'--replicas={each.replicas}')}"
            " --current-replicas=0"
            for each in target.clients
        ]
        lines.append(f"# {kubectl(namespace, 'delete', 'configmap', settings.record)}")
    return "\n".join(lines) + "\n"

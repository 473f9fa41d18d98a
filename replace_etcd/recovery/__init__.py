"""The logic behind the steps of `RecoverEtcd`, the workflow that restores or repairs an etcd (docs/restore.md).

`procedures` has the kinds of recovery, `target` plans from the Kubernetes objects, and `clients` finds the workloads
that use etcd. `volumes` gives access to the members' volumes, `etcd_files` parses the databases and logs on them, and
`choice` decides which data is restored.
"""

from dataclasses import replace

from replace_etcd.models.recovery import RECORD_SUFFIX
from replace_etcd.toolbox import Toolbox


def for_recovery(tools: Toolbox) -> Toolbox:
    """Return the tools with the record of a recovery in place of that of a replacement."""
    settings = tools.settings.model_copy(update={"record": tools.settings.record + RECORD_SUFFIX})
    return replace(tools, settings=settings, records=tools.recovery_records)
